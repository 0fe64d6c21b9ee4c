// Package humantext writes sizes and shortened lists for messages, so that they read the same in all programs. It is
// not for the columns of tables, whose formats scripts rely on.
package humantext

import (
	"fmt"
	"strings"

	"github.com/docker/go-units"
)

// Size writes a number of bytes in binary units, with up to four digits, in a form that flags accept: 512B, 1.5GiB.
func Size(bytes int64) string { return units.BytesSize(float64(bytes)) }

// FirstFew lists the first most names, and counts the others: "a, b and 3 more".
func FirstFew(names []string, most int) string {
	return AndMore(strings.Join(names[:min(len(names), most)], ", "), len(names)-most)
}

// AndMore adds to a list how many items it has left out, if any.
func AndMore(list string, omitted int) string {
	if omitted <= 0 {
		return list
	}
	return fmt.Sprintf("%s and %d more", list, omitted)
}
