package retention

import "time"

// MayExpireFor reports whether the file would have expired if history had to reach back only to t.
func (f File) MayExpireFor(t time.Time) bool { return f.Time.Add(clockMargin).Before(t) }
