package fakeconsul_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ringkv/integration/harness/consultest"
)

// A transcript sends requests to one server, and records the responses in a form that two servers can agree on.
//
// A request is "METHOD TARGET BODY". In it, $index is the last X-Consul-Index, $s1 is the ID of the first session that
// was created, and $web is the URL of a server for HTTP checks.
type transcript struct {
	t         *testing.T
	client    *http.Client
	url       string
	variables map[string]string
	sessions  int
	text      strings.Builder
}

type reply struct {
	status int
	header http.Header
	body   string
}

var variable = regexp.MustCompile(`\$[a-z0-9]+`)

func (tr *transcript) expand(request string) string {
	return variable.ReplaceAllStringFunc(request, func(name string) string { return tr.variables[name] })
}

// roundTrip sends an expanded request. It may be called from any goroutine.
func (tr *transcript) roundTrip(request string) reply {
	method, target, body := splitRequest(request)
	req, err := http.NewRequestWithContext(tr.t.Context(), method, tr.url+target, strings.NewReader(body))
	if err != nil {
		tr.t.Error(err)
		return reply{}
	}
	resp, err := tr.client.Do(req)
	if err != nil {
		tr.t.Error(err)
		return reply{}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		tr.t.Error(err)
	}
	return reply{resp.StatusCode, resp.Header, string(text)}
}

// send sends requests in turn, and records their responses.
func (tr *transcript) send(requests ...string) {
	for _, request := range requests {
		tr.record(request, tr.roundTrip(tr.expand(request)))
	}
}

// await repeats a request until its response contains want. It records nothing.
func (tr *transcript) await(request, want string) {
	consultest.Await(tr.t, tr.url+": "+request+" has "+want, func() bool {
		return strings.Contains(tr.roundTrip(tr.expand(request)).body, want)
	})
}

// wake reads target, starts a blocking query on it, and sends a write that must end the query. The query responds the
// same if the write overtakes it.
func (tr *transcript) wake(target, write string) {
	tr.send("GET " + target)
	query := "GET " + target + "&wait=1m&index=$index"
	expanded, woken := tr.expand(query), make(chan reply)
	go func() { woken <- tr.roundTrip(expanded) }()
	tr.roundTrip(tr.expand("GET " + target + "&wait=20ms&index=$index")) // times out, while the other query arrives
	tr.send(write)
	tr.record(query, <-woken)
}

var comparedHeaders = []string{"Location", "X-Consul-Index", "X-Consul-KnownLeader",
	"X-Consul-LastContact", "X-Consul-Default-Acl-Policy", "X-Consul-Results-Filtered-By-Acls"}

func (tr *transcript) record(request string, r reply) {
	if index := r.header.Get("X-Consul-Index"); index != "" {
		tr.variables["$index"] = index
	}
	if strings.HasPrefix(request, "PUT /v1/session/create") && r.status == http.StatusOK {
		tr.sessions++
		tr.variables[fmt.Sprint("$s", tr.sessions)] = sessionID.FindString(r.body)
	}
	fmt.Fprintf(&tr.text, "\n%.200s\nstatus %d\n", request, r.status)
	mediaType, _, _ := strings.Cut(r.header.Get("Content-Type"), ";")
	if r.body != "" {
		fmt.Fprintln(&tr.text, "Content-Type:", mediaType)
	}
	for _, name := range comparedHeaders {
		if value := r.header.Get(name); value != "" {
			fmt.Fprintf(&tr.text, "%s: %s\n", name, value)
		}
	}
	body := sessionID.ReplaceAllStringFunc(r.body, func(id string) string {
		for name, value := range tr.variables {
			if value == id {
				return name
			}
		}
		return "UUID"
	})
	if mediaType == "application/json" && r.body != "" {
		body = tr.normalizeJSON(request, body)
	}
	fmt.Fprintln(&tr.text, body)
}

// agentSelf has the fields of /v1/agent/self that ringkv reads. The release of Consul may differ.
type agentSelf struct {
	Config struct {
		Datacenter, PrimaryDatacenter, NodeName string
		Server                                  bool
	}
	DebugConfig struct {
		ACLEnableKeyListPolicy bool
		ACLResolverSettings    struct {
			ACLsEnabled                           bool
			ACLDefaultPolicy, ACLDownPolicy       string
			ACLTokenTTL, ACLPolicyTTL, ACLRoleTTL string
		}
		HTTPMaxConnsPerClient int
	}
	Member struct{ Addr string }
}

func (tr *transcript) normalizeJSON(request, body string) string {
	var value any
	if request == "GET /v1/agent/self" {
		value = &agentSelf{}
	}
	decoder := json.NewDecoder(strings.NewReader(body))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		tr.t.Errorf("%s: %v", request, err)
	}
	dropOmittedFields(value)
	if sessions, isList := value.([]any); isList && strings.Contains(request, "/v1/session/") {
		// Consul sorts sessions by their random IDs.
		created := func(session any) string { return fmt.Sprintf("%20v", session.(map[string]any)["CreateIndex"]) }
		slices.SortFunc(sessions, func(a, b any) int { return strings.Compare(created(a), created(b)) })
	}
	text, err := json.MarshalIndent(value, "", " ")
	if err != nil {
		tr.t.Errorf("%s: %v", request, err)
	}
	return string(text)
}

// omittedFields are the fields that the stand-in doesn't send, by two fields that identify their kind of object.
var omittedFields = map[[2]string]string{
	{"CheckID", "Status"}:  "Definition ExposedPort Interval Timeout",
	{"Service", "Weights"}: "Connect ContentHash Datacenter PeerName Ports Proxy TaggedAddresses",
	{"Node", "Meta"}:       "CreateIndex Meta ModifyIndex",
	{"ServiceID", "ServicePort"}: "NodeMeta ServiceConnect ServiceKind ServiceLocality ServicePorts ServiceProxy " +
		"ServiceSocketPath ServiceTaggedAddresses",
	{"Results", "KnownLeader"}: "Backend ConsistencyLevel Index KnownLeader LastContact NotModified " +
		"ResultsFilteredByACLs",
}

// optionalFields are those that Consul sends as null, empty or not at all, depending on the route.
var optionalFields = []string{"Meta", "ServiceMeta", "Port", "CreateIndex", "ModifyIndex"}

func dropOmittedFields(value any) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			dropOmittedFields(element)
		}
	case map[string]any:
		for kind, fields := range omittedFields {
			_, hasFirst := value[kind[0]]
			if _, hasSecond := value[kind[1]]; hasFirst && hasSecond {
				for name := range strings.FieldsSeq(fields) {
					delete(value, name)
				}
			}
		}
		for name, field := range value {
			dropOmittedFields(field)
			isEmpty := slices.Contains([]string{"<nil>", "map[]", "0"}, fmt.Sprint(field))
			if isEmpty && slices.Contains(optionalFields, name) {
				delete(value, name)
			}
		}
	}
}

var (
	raftIndex  = regexp.MustCompile(`(X-Consul-Index: |"CreateIndex": |"ModifyIndex": |modify index )([1-9]\d*)`)
	leaderPort = regexp.MustCompile(`(?m)^"127.0.0.1:\d+"$`)
	// The text of a timeout depends on how far the request has got.
	timeoutText = regexp.MustCompile(`/hang\\": .*(Timeout|timeout|deadline).*`)
)

// normalized returns the transcript with each Raft index replaced by its rank, or by a constant unless ranked is set.
func (tr *transcript) normalized(ranked bool) string {
	text := leaderPort.ReplaceAllString(tr.text.String(), "LEADER")
	text = timeoutText.ReplaceAllString(text, "/hang: TIMEOUT")
	var indexes []int
	for _, match := range raftIndex.FindAllStringSubmatch(text, -1) {
		index, _ := strconv.Atoi(match[2])
		indexes = append(indexes, index)
	}
	slices.Sort(indexes)
	indexes = slices.Compact(indexes)
	return raftIndex.ReplaceAllStringFunc(text, func(found string) string {
		match := raftIndex.FindStringSubmatch(found)
		if !ranked {
			return match[1] + "#"
		}
		index, _ := strconv.Atoi(match[2])
		return fmt.Sprintf("%s#%d", match[1], slices.Index(indexes, index))
	})
}
