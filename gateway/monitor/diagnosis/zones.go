package diagnosis

import (
	"maps"
	"slices"

	"ringkv/hashring"
)

// This file has the advice on zones. A slot's copies go to different zones, however many nodes each zone has.

// zoneWeights returns the total weight of the placement's nodes in each zone.
func (f *Facts) zoneWeights() map[string]int {
	weights := map[string]int{}
	for _, n := range f.View.Document().Nodes {
		weights[n.Zone] += n.Weight
	}
	return weights
}

// zonesLimitShares reports whether some zone holds a copy of every slot, as each of three zones does with three
// replicas. A further node in that zone may then take nothing from the other zones.
func (f *Facts) zonesLimitShares() bool {
	weights := f.zoneWeights()
	total, heaviest := 0, 0
	for _, weight := range weights {
		total += weight
		heaviest = max(heaviest, weight)
	}
	return len(weights) > 1 && heaviest*f.View.Document().Replicas >= total
}

// addNodeFor advises adding a node that takes keys from these nodes. It names their zones if the zone matters.
func (f *Facts) addNodeFor(ids ...string) string {
	var zones []string
	for _, n := range f.View.Document().Nodes {
		if n.Zone != "" && slices.Contains(ids, n.ID) && !slices.Contains(zones, n.Zone) {
			zones = append(zones, n.Zone)
		}
	}
	slices.Sort(zones)
	switch {
	case len(zones) == 0 || !f.zonesLimitShares():
		return "add a node"
	case len(zones) == 1:
		return "add a node in zone " + names(zones)
	}
	return "add a node in each of the zones " + names(zones)
}

// adviseOnZones warns of each zone whose failure would cost keys their quorum. A cluster in a single zone gets no
// warning, since it doesn't mean to survive that. Nor does one that lacks nodes, which has other advice.
func (f *Facts) adviseOnZones(s *Status) {
	doc := f.View.Document()
	spare := (doc.Replicas - 1) / 2
	lacksNodes := len(doc.Nodes) < doc.Replicas || slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Evicted })
	if spare == 0 || lacksNodes || len(f.zoneWeights()) < 2 {
		return
	}
	zoneOf, nodesIn := map[string]string{}, map[string][]string{}
	for _, n := range doc.Nodes {
		zoneOf[n.ID] = n.Zone
		nodesIn[n.Zone] = append(nodesIn[n.Zone], n.ID)
	}
	crowded, inZone := map[string]bool{}, map[string]int{}
	for slot := range hashring.Slots {
		clear(inZone)
		for _, r := range f.View.Replicas(slot) {
			zone := zoneOf[r.ID]
			inZone[zone]++
			if zone != "" && inZone[zone] > spare {
				crowded[zone] = true
			}
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(crowded)) {
		s.add("add a node in a new zone, or move one there",
			"%s share zone %s, so keys lose their quorum if that zone fails", names(nodesIn[zone]), printable(zone))
	}
}
