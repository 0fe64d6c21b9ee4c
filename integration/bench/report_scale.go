//go:build linux

package main

import (
	"errors"
	"strings"
)

// The headers of the printed table, of a scenario's table in the page of results, and of the table of large-vault there.
const (
	scaleHeader   = "| Scenario | Measurement | ringkv | Reference | Ratio |\n| --- | --- | ---: | ---: | ---: |\n"
	resultsHeader = "| Measurement | ringkv | Reference | Ratio |\n| --- | ---: | ---: | ---: |\n"
	phasesHeader  = "| Phase | Time | Longest request | Peak memory: a node; a gateway; `ringkv` |\n" +
		"| --- | ---: | ---: | ---: |\n"
)

func tableRow(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

// isStandard reports whether the options leave each scenario as the README describes it.
func (s *scale) isStandard() bool {
	return !s.try && s.kinds+s.during+s.against == "" && s.capacityOptions == standardCapacity &&
		s.programs == defaultPrograms && s.huge == defaultHuge && s.keys == 0 &&
		s.age == 0 && s.outage == 0
}

// publish writes the results of the scenarios that have finished into a page, if the run is a whole one or has -write.
func (s *scale) publish(page string) error {
	if !s.isStandard() || (s.only != "" && !s.write) {
		return nil
	}
	if s.capacityColumns != nil {
		if err := writeCapacity(page, s.capacityColumns); err != nil {
			return err
		}
	}
	if s.zonesTable != "" {
		if err := replacePart(page, "make scale", "zones", s.zonesTable+machine()+"\n\n"); err != nil {
			return err
		}
	}
	if s.slowServerTable != "" {
		if err := replacePart(page, "make scale", "slow server", s.slowServerTable+machine()+"\n\n"); err != nil {
			return err
		}
	}
	// Each scenario has its own table, so that no table mixes the figures of two builds.
	var problems []error
	for scenario, rows := range s.rows {
		header := resultsHeader
		if scenario == "large-vault" {
			header = phasesHeader
		}
		table := "\n" + header + rows + "\n" + machine() + "\n\n"
		problems = append(problems, replacePart(page, "make scale", "results of "+scenario, table))
	}
	return errors.Join(problems...)
}
