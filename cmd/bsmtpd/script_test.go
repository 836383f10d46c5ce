package main

import (
	"bufio"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/root"
	"bsmtpd/test/tempdir"
	"bsmtpd/test/tier"
)

var update = flag.Bool("update", false, "write what is printed into the scripts instead of comparing it")

func TestMain(m *testing.M) {
	root.CompletionTimeout = time.Minute
	time.Local = time.UTC
	testscript.Main(m, map[string]func(){"bsmtpd": main, "mailq": main, "sendmail": main, "smtpsend": smtpClientMain})
}

// TestScripts runs testdata/script/*.txtar, which check the output and exit codes of commands. In a script, "api
// FILE" starts a fakeAPI with the responses in FILE, and "exit N COMMAND" requires exit code N.
func TestScripts(t *testing.T) {
	tier.LongUnderRace(t)
	testscript.Run(t, testscript.Params{
		Dir:                 absolutePath(t, "testdata/script"),
		WorkdirRoot:         tempdir.Short(t),
		RequireExplicitExec: true,
		UpdateScripts:       *update,
		Setup: func(e *testscript.Env) error {
			e.Vars = append(e.Vars, "TZ=UTC", "BSMTPD_DATA="+filepath.Join(e.WorkDir, "data"))
			return os.Mkdir(filepath.Join(e.WorkDir, "data"), 0o700)
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"api": startAPI, "call": callCommand, "exit": wantExit, "requested": wantRequest,
		},
	})
}

// absolutePath returns a path that stays valid while a script changes the working directory.
func absolutePath(t *testing.T, path string) string {
	path, err := filepath.Abs(path)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// wantRequest implements "requested METHOD PATH [TEXT]", which checks that the fake API received a matching
// request. TEXT is a substring of the decoded query or the body.
func wantRequest(ts *testscript.TestScript, neg bool, args []string) {
	log := ts.ReadFile("calls")
	found := false
	for line := range strings.SplitSeq(log, "\n") {
		match := strings.HasPrefix(line, args[0]+" "+args[1]+" ")
		for _, text := range args[2:] {
			match = match && strings.Contains(line, text)
		}
		found = found || match
	}
	if found == neg {
		ts.Fatalf("the API received:\n%s", log)
	}
}

// startAPI implements "api FILE", which serves a fakeAPI on data/admin.sock. With "api FILE tcp", it listens on a
// TCP port instead, sets $SERVER and requires the token "secret".
func startAPI(ts *testscript.TestScript, neg bool, args []string) {
	f := &fakeAPI{responses: parseResponses(ts.ReadFile(args[0])), logPath: ts.MkAbs("calls")}
	network, address := "unix", ts.MkAbs("data/admin.sock")
	if len(args) > 1 {
		network, address, f.token = "tcp", "127.0.0.1:0", "secret"
	}
	l, err := net.Listen(network, address)
	ts.Check(err)
	if network == "tcp" {
		ts.Setenv("SERVER", "http://"+l.Addr().String())
	}
	s := &http.Server{Handler: f, ReadHeaderTimeout: time.Minute}
	done := make(chan struct{})
	go func() {
		s.Serve(l)
		close(done)
	}()
	ts.Defer(func() {
		s.Close()
		<-done
	})
}

// fakeAPI serves canned responses from a file with sections of this form:
//
//	GET /api/v1/queues 200
//	the body, up to the next such line
//
// In a body, @3h12m30s@ expands to the time that long ago in RFC 3339 format, @unix 5m@ to a past time in Unix
// seconds, and @+5m@ to a future time. A request that matches no section gets status 404.
type fakeAPI struct {
	responses map[string]response
	token     string
	logPath   string

	mu sync.Mutex // guards the log
}

type response struct {
	status int
	body   string
}

var sectionLine = regexp.MustCompile(`^(GET|POST|PUT|PATCH|DELETE) (/\S+)(?: (\d+))?$`)

func parseResponses(text string) map[string]response {
	out := map[string]response{}
	key := ""
	lines := bufio.NewScanner(strings.NewReader(text))
	for lines.Scan() {
		if m := sectionLine.FindStringSubmatch(lines.Text()); m != nil {
			key = m[1] + " " + m[2]
			status, _ := strconv.Atoi(m[3])
			out[key] = response{status: max(status, 200)}
			if m[3] != "" {
				out[key] = response{status: status}
			}
			continue
		}
		resp := out[key]
		resp.body += lines.Text() + "\n"
		out[key] = resp
	}
	return out
}

func (f *fakeAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	query, _ := url.QueryUnescape(r.URL.RawQuery)
	f.logRequest(fmt.Sprintf("%s %s ?%s %s", r.Method, r.URL.Path, query, strings.ReplaceAll(string(body), "\n", " ")))
	resp, ok := f.responses[r.Method+" "+r.URL.Path]
	switch {
	case f.token != "" && r.Header.Get("Authorization") != "Bearer "+f.token:
		resp = response{401, `{"title":"Unauthorized","status":401,"kind":"denied","detail":"the token is not known"}`}
	case !ok:
		resp = response{404, `{"title":"Not Found","status":404,"kind":"not-found","detail":"there is no such thing"}`}
	}
	contentType := "application/json"
	switch {
	case resp.status >= 400:
		contentType = "application/problem+json"
	case strings.Count(resp.body, "\n") > 1:
		contentType = "application/x-ndjson"
	}
	w.Header().Set("Content-Type", contentType)
	if r.URL.Query().Get(wire.StaleParam) == "true" {
		w.Header().Set(wire.AsOfHeader, wire.AsOf{Node: "n2", Index: 812, Time: time.Now(), Age: 3 * time.Second}.String())
	}
	w.WriteHeader(resp.status)
	io.WriteString(w, timePlaceholder.ReplaceAllStringFunc(resp.body, expandTime))
}

func (f *fakeAPI) logRequest(line string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	file, err := os.OpenFile(f.logPath, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		panic(err)
	}
	defer file.Close()
	fmt.Fprintln(file, line)
}

var timePlaceholder = regexp.MustCompile(`@(unix )?(\+?)([0-9hms]+)@`)

func expandTime(s string) string {
	m := timePlaceholder.FindStringSubmatch(s)
	d, err := time.ParseDuration(m[3])
	if err != nil {
		panic(err)
	}
	if m[2] == "" {
		d = -d
	}
	t := time.Now().Add(d).UTC()
	if m[1] != "" {
		return strconv.FormatInt(t.Unix(), 10)
	}
	return t.Format(time.RFC3339)
}
