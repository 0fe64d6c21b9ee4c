package canary

import (
	"testing"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/formats/rollout"
)

func TestTheAuthorsOfARolloutAreForReadersOfItsKeys(t *testing.T) {
	control := acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"reader": {"": consulacl.Read, "secret/": "deny"},
	}))
	rights, err := control.Client(t.Context(), consulacl.Request{Token: "reader"})
	if err != nil {
		t.Fatal(err)
	}
	actor := rollout.Actor{Client: "10.0.0.7", Reason: "rotate the password"}
	for other, want := range map[string]rollout.Actor{"app/a": actor, "secret/a": {}} {
		e := rollout.Ended{Keys: []string{other, "secret/pw"}, BegunBy: actor, AbortedBy: actor}
		if err := hideUnreadable(t.Context(), authz.NewClient(rights, nil, false), &e); err != nil {
			t.Fatal(err)
		}
		if e.BegunBy != want || e.AbortedBy != want {
			t.Errorf("a rollout of %s and secret/pw is %+v, want the actors %+v", other, e, want)
		}
	}
}
