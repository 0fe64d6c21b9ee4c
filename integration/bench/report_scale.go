//go:build linux

package main

import (
	"os"
	"slices"
	"strings"
)

const scaleHeader = "| Scenario | Measurement | ringkv | Reference | Ratio |\n" +
	"| --- | --- | ---: | ---: | ---: |\n"

// isStandard reports whether the options leave each scenario as the README describes it.
func (s *scale) isStandard() bool {
	return !s.try && s.kinds+s.during+s.against == "" && s.capacityOptions == standardCapacity &&
		s.programs == defaultPrograms && s.huge == defaultHuge && s.keys == 0 &&
		s.age == 0 && s.outage == 0
}

// publish writes the results of the scenarios that have finished into a page, if the run is a whole one or has -write.
func (s *scale) publish(page string) error {
	if !s.isStandard() || s.only != "" && !s.write {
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
	if len(s.rows) == 0 {
		return nil
	}
	text, err := os.ReadFile(page)
	if err != nil {
		return err
	}
	_, old, _ := strings.Cut(string(text), scaleHeader)
	old, _, _ = strings.Cut(old, "<!--")
	return replacePart(page, "make scale", "results", "\n"+scaleHeader+mergeResults(old, s.rows, machine())+"\n")
}

// mergeResults returns the rows of the table of results, and the lines below it that say where they were measured.
// old is the same from the page. Scenarios that aren't in fresh keep their old rows. If the fresh rows are from another
// month or machine than those, a further line says so.
func mergeResults(old string, fresh map[string]string, measuredOn string) string {
	oldRows, footer, _ := strings.Cut(old, "\n\n")
	var rows strings.Builder
	var updated []string
	kept := false
	for _, sc := range scenarios {
		if fresh[sc.name] != "" {
			rows.WriteString(fresh[sc.name])
			updated = append(updated, "`"+sc.name+"`")
			continue
		}
		for row := range strings.Lines(oldRows + "\n") {
			if strings.HasPrefix(row, "| `"+sc.name+"` |") {
				rows.WriteString(row)
				kept = true
			}
		}
	}
	footer = strings.TrimSpace(footer)
	if !kept {
		footer = measuredOn
	} else if footer = withoutScenarios(footer, updated); footer != measuredOn {
		footer += laterRun + strings.Join(updated, ", ") + ": " + measuredOn
	}
	return rows.String() + "\n" + footer + "\n"
}

// laterRun begins a line of the footer that names scenarios, and says where they were measured.
const laterRun = "\nLater, "

// withoutScenarios removes names from the later runs of a footer, and the runs that have no name left.
func withoutScenarios(footer string, names []string) string {
	runs := strings.Split(footer, laterRun)
	footer = runs[0]
	for _, run := range runs[1:] {
		list, measuredOn, _ := strings.Cut(run, ": ")
		left := slices.DeleteFunc(strings.Split(list, ", "), func(name string) bool { return slices.Contains(names, name) })
		if len(left) > 0 {
			footer += laterRun + strings.Join(left, ", ") + ": " + measuredOn
		}
	}
	return footer
}
