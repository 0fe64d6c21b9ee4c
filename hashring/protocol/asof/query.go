package asof

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strconv"

	"ringkv/hashring/protocol/record"
)

// Parameters encodes q as the URL parameters of GET /past/.
func (q Query) Parameters() url.Values {
	values := url.Values{
		"key": {q.Key}, "prefix": {q.Prefix}, "slots": {q.Slots.text()},
		"after": {q.After.Key}, "after_version": {q.After.Version.String()},
		"from": {q.From.String()}, "to": {q.To.String()},
		"values": {strconv.FormatBool(q.Values)}, "largest": {strconv.Itoa(q.Largest)},
		"most": {strconv.Itoa(q.Most)}, "filter": {string(q.Filter)},
		"placement": {strconv.FormatUint(q.Placement, 10)}, "ceiling": {q.Ceiling.String()},
	}
	if q.PageBytes > 0 {
		values.Set("page_bytes", strconv.Itoa(q.PageBytes))
	}
	if !q.Below.IsZero() {
		values.Set("below", q.Below.String())
	}
	for _, id := range q.Deletions {
		values.Add("deletion", id.String())
	}
	if q.OnlyLater {
		values.Set("only_later", "true")
	}
	if q.HasKeys() {
		values.Set("keys", string(q.keys))
	}
	if q.sharesValues {
		values.Set("value_slots", q.valueSlots.text())
	}
	values.Set("binary", binaryVersion) // the encoding of the answer that the caller expects
	// Without these, a node of 0.13 leaves out Answer.Former.
	values.Set("former", "true")
	values.Set("returned", "true")
	return values
}

// Request returns the URL parameters of a request to /past/. If the query's names don't fit into the URL, they are in
// body, and the request is a POST.
func (q Query) Request() (parameters url.Values, body []byte) {
	if len(url.QueryEscape(string(q.keys))) > MaxNamesInURL {
		body = []byte(q.keys)
		q.keys = ""
	}
	return q.Parameters(), body
}

// ParseQuery decodes what Request encodes. All versions, numbers and booleans are required,
// since a partial query would get a wrong answer.
func ParseQuery(text string, body []byte) (q Query, err error) {
	given, err := url.ParseQuery(text)
	if err != nil {
		return q, err
	}
	q.Key, q.Prefix, q.After.Key = given.Get("key"), given.Get("prefix"), given.Get("after")
	q.Filter = Filter(given.Get("filter"))
	q.OnlyLater = given.Get("only_later") == "true"
	for name, v := range map[string]*record.Version{
		"from": &q.From, "to": &q.To, "after_version": &q.After.Version, "ceiling": &q.Ceiling,
	} {
		if *v, err = record.ParseVersion(given.Get(name)); err != nil {
			return q, fmt.Errorf("%s is %w", name, err)
		}
	}
	if given.Has("below") {
		if q.Below, err = record.ParseVersion(given.Get("below")); err != nil {
			return q, fmt.Errorf("below is %w", err)
		}
	}
	for _, text := range given["deletion"] {
		id, err := record.ParseVersion(text)
		if err != nil {
			return q, fmt.Errorf("deletion is %w", err)
		}
		q.Deletions = append(q.Deletions, id)
	}
	if err := q.Slots.parse(given.Get("slots")); err != nil {
		return q, fmt.Errorf("slots: %w", err)
	}
	q.sharesValues = given.Has("value_slots")
	if err := q.valueSlots.parse(given.Get("value_slots")); err != nil {
		return q, fmt.Errorf("value_slots: %w", err)
	}
	q.keys = keyList(cmp.Or(string(body), given.Get("keys")))
	if _, err := q.keys.decode(); err != nil {
		return q, fmt.Errorf("keys: %w", err)
	}
	if given.Has("page_bytes") {
		q.PageBytes, err = strconv.Atoi(given.Get("page_bytes"))
		if err != nil || q.PageBytes < 0 {
			return q, errors.New("want a number of bytes for page_bytes")
		}
	}
	var bad [4]error
	q.Values, bad[0] = strconv.ParseBool(given.Get("values"))
	q.Most, bad[1] = strconv.Atoi(given.Get("most"))
	q.Largest, bad[3] = strconv.Atoi(given.Get("largest"))
	q.Placement, bad[2] = strconv.ParseUint(given.Get("placement"), 10, 64)
	switch {
	case errors.Join(bad[:]...) != nil:
		return q, errors.New("want values=true or false, and numbers for largest, most and placement")
	case q.Most < 1:
		return q, errors.New("most is below 1")
	case q.From.After(q.To):
		return q, errors.New("from is later than to")
	case !q.Below.IsZero() && (q.From != q.To || q.Below.After(q.From)):
		return q, errors.New("below needs a point-in-time read that isn't earlier")
	}
	return q, nil
}
