package repair_test

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// Node a gives d a useless status for a while. Only a lasting fault may cost a copy of the unchanged keys.
func TestABriefFaultCausesNoWholeCopy(t *testing.T) {
	tier.CI(t)
	status := func(slots ...wire.SlotStatus) *wire.Response {
		return &wire.Response{Status: wire.OK, Report: &wire.SlotReport{Node: "a/disk-a", Slots: slots}}
	}
	for _, row := range []struct {
		response *wire.Response
		lasts    time.Duration
		reason   string // empty if no slot is copied whole
	}{
		{&wire.Response{Status: wire.Overloaded}, time.Second, ""},
		{status(), time.Second, ""},
		{&wire.Response{Status: wire.Overloaded}, time.Hour, "a replica does not respond: "},
		{status(wire.SlotStatus{Slot: hashring.SlotOf("key0"), Current: true, Digest: 1}), time.Hour,
			"a replica's digest differs: 1"},
	} {
		synctest.Test(t, func(t *testing.T) {
			e := newEra(t, 0, false)
			var log strings.Builder
			e.stops["d"]()
			e.Kill("d")
			e.Log = slog.New(slog.NewTextHandler(&log, nil))
			e.Start("d")
			e.copyPast("d")
			time.Sleep(10 * time.Second) // fake time
			for i := range 20 {
				e.Write(fmt.Sprint("key", i), e.At(0), "v", "a", "b", "c")
			}
			time.Sleep(10 * time.Second)
			began := sync.OnceValue(time.Now)
			e.Interfere(func(from, to string, req *wire.Request) *wire.Response {
				if from != "d" || to != "a" || req.Op != wire.OpStatus {
					return nil
				}
				progress, _ := e.Running("d").Progress()
				if progress.Unsettled == 0 && time.Since(began()) < row.lasts {
					return row.response
				}
				return nil
			})
			sent := e.replaceC()
			e.Kill("d")
			want := row.reason
			if want == "" {
				want = "whole_slots=0 "
			}
			if (len(sent) == 0) != (row.reason == "") || !strings.Contains(log.String(), want) {
				t.Errorf("%d unchanged keys were sent, and the log should have %q:\n%s", len(sent), want, &log)
			}
		})
	}
}
