package api

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/manual"
	"bsmtpd/test/tier"
)

// requestsOutsideOpenAPI lists what the server answers besides the operations of the OpenAPI document.
var requestsOutsideOpenAPI = []string{"GET /healthz", "GET /readyz", "GET /metrics", "GET " + wire.Prefix + "/openapi.json",
	"GET /mail/config-v1.1.xml", "POST /autodiscover/autodiscover.xml"}

// The manual shows a request as "METHOD PATH", with curl, or with the shell function "api" of doc/reference/api.md.
func TestRequestsInDocumentsExist(t *testing.T) {
	tier.NoRace(t)
	operations := clientOperations(t)
	for _, c := range manual.Commands(t, "..", "curl", "api") {
		method, target := curlRequest(c.Args)
		if c.Program == "api" && len(c.Args) > 1 {
			method, target = c.Args[0], wire.Prefix+c.Args[1]
		}
		if target == "" {
			continue
		}
		if err := checkDocumentedRequest(operations, method, target, false); err != nil {
			t.Errorf("%s: %v", c, err)
		}
	}
	request := regexp.MustCompile(`(?m)^ *(GET|PUT|POST|PATCH|DELETE) (?:…|\.\.\.)?(/\S+)`)
	for _, b := range manual.Code(t, "..") {
		for _, m := range request.FindAllStringSubmatch(b.Text, -1) {
			if err := checkDocumentedRequest(operations, m[1], m[2], true); err != nil {
				t.Errorf("%s: %s: %v", b.Position(), m[0], err)
			}
		}
	}
}

// curlRequest returns the method and URL of a curl command. The URL is empty if it is not HTTP or has no literal path.
func curlRequest(args []string) (method, target string) {
	implied := "GET"
	for i, arg := range args {
		base, rest, hasPath := strings.Cut(arg, "/")
		switch {
		case i > 0 && (args[i-1] == "-X" || args[i-1] == "--request"):
			method = arg
		case arg == "-d" || arg == "--json" || strings.HasPrefix(arg, "--data"):
			implied = "POST"
		case base == "http:" || base == "https:":
			target = arg
		case hasPath && base == strings.ToUpper(base) && manual.HasPlaceholder(base): // $URL/accounts
			target = wire.Prefix + strings.TrimPrefix("/"+rest, wire.Prefix)
		}
	}
	return cmp.Or(method, implied), target
}

// checkDocumentedRequest checks a method, a path and the names of the query parameters. If partial is set, the path
// may omit leading segments.
func checkDocumentedRequest(operations map[string]clientOperation, method, target string, partial bool) error {
	u, err := url.Parse(target)
	if err != nil || slices.Contains(requestsOutsideOpenAPI, method+" "+u.Path) {
		return err
	}
	err = errors.New("the API has no such method and path")
	for _, op := range operations {
		if op.method != method || !matchesDocumentedPath(wire.Prefix+op.path, u.Path, partial) {
			continue
		}
		unknown := u.Query()
		for _, p := range op.Parameters {
			unknown.Del(p.Name)
		}
		if len(unknown) == 0 {
			return nil
		}
		err = fmt.Errorf("%s does not accept %s", op.OperationID, unknown.Encode())
	}
	return err
}

func matchesDocumentedPath(pattern, path string, partial bool) bool {
	want, got := strings.Split(pattern, "/")[1:], strings.Split(path, "/")[1:]
	if partial && len(got) > 0 && len(got) < len(want) {
		want = want[len(want)-len(got):]
		if want[0] != got[0] && !manual.HasPlaceholder(got[0]) { // otherwise any word would match a parameter
			return false
		}
	}
	return slices.EqualFunc(want, got, func(w, g string) bool {
		return w == g || strings.HasPrefix(w, "{") || manual.HasPlaceholder(g)
	})
}
