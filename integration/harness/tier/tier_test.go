package tier

import "testing"

func TestLongTestsAreChosenByName(t *testing.T) {
	for test, want := range map[string]bool{
		"TestA": true, "TestA/any": true, "TestB": true, "TestB/last": true,
		"TestAll": false, "TestB/first": false, "TestC": false,
	} {
		if got := isChosen(test, "TestA TestB/last"); got != want {
			t.Errorf("isChosen(%s) = %t, want %t", test, got, want)
		}
		if !isChosen(test, "1") {
			t.Errorf("TEST_LONG=1 leaves out %s", test)
		}
	}
}
