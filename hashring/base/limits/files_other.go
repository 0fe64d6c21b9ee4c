//go:build !unix

package limits

import "math"

// MaxFiles returns how many files this process may have open.
func MaxFiles() int { return math.MaxInt32 }
