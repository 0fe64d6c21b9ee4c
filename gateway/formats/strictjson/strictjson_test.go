package strictjson

import (
	"strings"
	"testing"
)

func TestOnlyNamesCanBeTooLong(t *testing.T) {
	long := `"` + strings.Repeat("a", maxPath+1) + `"`
	for pattern, isName := range map[string]bool{
		`X`: false, `[X,X]`: false, `{"a":X,"b":[X,{"c":X},X]}`: false, `[{"a":1},X]`: false, `{"a,":X}`: false,
		`{X:1}`: true, `{"a":[1],X:1}`: true, `[[{"a":{},X:1}]]`: true,
	} {
		_, _, err := First([]byte(strings.ReplaceAll(pattern, "X", long)))
		if (err != nil) != isName || (isName && !strings.Contains(err.Error(), "the name of a member")) {
			t.Errorf("%s with long strings for X: %v", pattern, err)
		}
	}
}

func TestAStringEndsAtItsFirstUnescapedQuote(t *testing.T) {
	for _, text := range []string{`""`, `"\""`, `"\\"`, `"a\\\"b\\\\"`, `["\\","\"]"]`} {
		if v, rest, err := First([]byte(text + `"x"`)); string(v) != text || string(rest) != `"x"` {
			t.Errorf("First(%s\"x\") = %s, %s, %v", text, v, rest, err)
		}
	}
}
