package history

import (
	"errors"
	"net/url"
	"regexp"
	"strconv"
	"time"

	"ringkv/gateway/formats/timespec"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// parsePointInTime parses a TIME: a date and time with a zone, Unix seconds, or a version. It
// refuses a time that is further in the future than clock skew explains.
func (s *server) parsePointInTime(text string) (record.Version, error) {
	at, err := record.ParseVersion(text)
	if err != nil {
		t, err := parseTime(text)
		if errors.Is(err, timespec.ErrSyntax) || errors.Is(err, timespec.ErrNoZone) {
			return at, httpapi.BadRequest.WithDetail(
				"this is no time: name one with its zone, such as " +
					"2026-12-24T14:05:00Z or 2026-12-24T15:05:00%2B01:00, Unix seconds, or a version")
		} else if err != nil {
			return at, httpapi.BadRequest.WithDetail(err.Error())
		}
		at = record.At(t)
	}
	if now := s.router.Now(); at.Time().After(now.Add(asof.Margin(s.MaxSkew))) {
		return at, httpapi.BadRequest.WithDetail("this time hasn't come yet: here it is " +
			now.UTC().Format(time.RFC3339) + ", in Unix seconds " + strconv.FormatInt(now.Unix(), 10))
	}
	return at, nil
}

// lostPlus finds an offset whose + wasn't encoded in a query, and so has become a space.
var lostPlus = regexp.MustCompile(`(:\d\d(?:[.,]\d+)? ?) (\d\d)`)

func parseTime(text string) (time.Time, error) {
	// The gateway's own zone says nothing about the client's.
	t, err := timespec.Parse(text, time.Now(), nil)
	if errors.Is(err, timespec.ErrSyntax) {
		return timespec.Parse(lostPlus.ReplaceAllString(text, "$1+$2"), time.Now(), nil)
	}
	return t, err
}

// unescapeTwice decodes a path segment. Consul's clients escape their address a second time, so a
// %2B in it arrives as %252B.
func unescapeTwice(part string) string {
	for range 2 {
		if text, err := url.PathUnescape(part); err == nil {
			part = text
		}
	}
	return part
}
