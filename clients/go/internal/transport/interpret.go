package transport

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
)

// resultFields tell Baton's results from a proxy's JSON.
var resultFields = map[string]*regexp.Regexp{
	"lease_ms": regexp.MustCompile(`^POST /v1/groups/[^/]+/members/[^/]+/heartbeat`),
	"routes":   regexp.MustCompile(`^GET /v1/groups/[^/]+/routes`),
	"offsets":  regexp.MustCompile(`^GET /v1/groups/[^/]+/offsets`),
	"results":  regexp.MustCompile(`^PUT /v1/groups/[^/]+/offsets`),
}

// interpret has an error for a response that is not Baton's, such as the error page of a proxy.
func interpret(r Request, status int, body []byte) answer {
	if status == http.StatusNoContent {
		body = []byte("{}")
	}
	if status/100 == 2 && isResult(r, body) {
		return answer{body: body}
	}
	var problem Failure
	if status/100 != 2 && json.Unmarshal(body, &problem) == nil && hasFields(body, "code", "detail", "action", "retriable") {
		return answer{failure: &problem}
	}
	const text = "HTTP %d %s from a proxy or another server, not from Baton"
	return answer{err: fmt.Errorf(text, status, http.StatusText(status))}
}

func isResult(r Request, body []byte) bool {
	for field, pattern := range resultFields {
		if pattern.MatchString(r.Method + " " + r.Path) {
			return hasFields(body, field)
		}
	}
	return bytes.HasPrefix(body, []byte("{"))
}

func hasFields(body []byte, names ...string) bool {
	var fields map[string]*json.RawMessage
	err := json.Unmarshal(body, &fields)
	for _, name := range names {
		if fields[name] == nil {
			return false
		}
	}
	return err == nil
}
