package erasure

import (
	"slices"
	"testing"

	"ringkv/hashring/protocol/record"
)

func version(hlc uint64) record.Version { return record.Version{HLC: hlc, Writer: 7} }

func TestRedactTakesOnlyOldValuesOfTheKey(t *testing.T) {
	request := &Request{Key: "k", UpTo: version(50), Keep: version(40), KnownSince: version(20),
		Transactions: []record.Version{version(30), version(40), version(60)}}
	value := func(key string, hlc, origin uint64, text string) record.Record {
		rec := record.Record{Key: key, Version: version(hlc), Value: []byte(text)}
		if origin > 0 {
			rec.Origin = version(origin)
		}
		return rec
	}
	decision := func(id uint64, changes ...record.Record) record.Record {
		return value(record.DecisionKey(version(id)), id, 0, string(record.EncodeChanges(changes)))
	}
	secret, other := record.Record{Key: "k", Value: []byte("x")}, record.Record{Key: "other", Value: []byte("x")}
	const (
		planKey    = record.PlansPrefix + "1"
		secretPlan = `{"changes":[{"key":"k","value":"eA=="}]}`

		stays, dropped, edited = "stays", "dropped", "edited"
	)
	for name, test := range map[string]struct {
		rec  record.Record
		want string
	}{
		"an old value":                   {value("k", 10, 0, "x"), dropped},
		"a value at UpTo":                {value("k", 50, 0, "x"), dropped},
		"an old value, stored again":     {value("k", 60, 10, "x"), dropped},
		"an old value, known as a later": {value("k", 10, 60, "x"), dropped},
		"an empty old value":             {value("k", 10, 0, ""), stays},
		"the current value":              {value("k", 40, 0, "x"), stays},
		"the current one, stored again":  {value("k", 45, 40, "x"), stays},
		"a later value":                  {value("k", 60, 0, "x"), stays},
		"another key":                    {value("k2", 10, 0, "x"), stays},

		"a decision before history":        {decision(10, secret, other), edited},
		"a decision in history":            {decision(30, secret, other), edited},
		"the current value's decision":     {decision(40, secret, other), stays},
		"a later decision":                 {decision(60, secret, other), stays},
		"a decision of other keys":         {decision(30, other), stays},
		"a decision that deletes the key":  {decision(30, record.Record{Key: "k", Deleted: true}), stays},
		"a decision that can't be decoded": {value(record.DecisionKey(version(30)), 30, 0, "{"), dropped},
		"a later one that can't be":        {value(record.DecisionKey(version(60)), 60, 0, "{"), stays},

		"a plan":                       {value(planKey, 10, 0, secretPlan), dropped},
		"a later plan":                 {value(planKey, 60, 0, secretPlan), stays},
		"a plan of other keys":         {value(planKey, 10, 0, `{"changes":[{"key":"k2","value":"eA=="}]}`), stays},
		"a plan that deletes the key":  {value(planKey, 10, 0, `{"changes":[{"key":"k"}]}`), stays},
		"a plan that can't be decoded": {value(planKey, 10, 0, "{"), dropped},
	} {
		got := stays
		if redaction := request.Redact(&test.rec); redaction.Drop {
			got = dropped
		} else if !redaction.IsZero() {
			got = edited
		}
		isSearched := slices.ContainsFunc(request.Ranges(), func(r KeyRange) bool {
			return r.First <= test.rec.Key && test.rec.Key <= r.Last
		})
		if got != test.want || (got != stays && !isSearched) {
			t.Errorf("%s: %s, want %s. Ranges has it: %t", name, got, test.want, isSearched)
		}
	}
	// The store drops a damaged line by MayHold alone.
	if request.MayHold(&record.Record{Key: "k", Version: version(10), Deleted: true}) {
		t.Error("a tombstone may hold an old value")
	}
}
