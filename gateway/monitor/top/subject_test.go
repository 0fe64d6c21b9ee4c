package top

import (
	"net/http/httptest"
	"testing"

	"ringkv/gateway/httpapi"
)

func TestAMirrorsStepsCountForItsFolder(t *testing.T) {
	subjectOf := subjectFinder("/mirrors")
	if subjectOf == nil {
		t.Fatal("the route isn't counted")
	}
	step := httpapi.Exchange{Route: "/mirrors", Request: httptest.NewRequest("POST", "/mirrors/app/", nil)}
	list := httpapi.Exchange{Route: "/mirrors", Request: httptest.NewRequest("GET", "/mirrors", nil)}
	if subjectOf(step) != (subject{prefix, "app/"}) || subjectOf(list) != (subject{}) {
		t.Errorf("a step is about %v, and the list about %v; want app/, and nothing", subjectOf(step), subjectOf(list))
	}
}
