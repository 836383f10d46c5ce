package backup

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"syscall"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestAHungRepositoryDelaysNeitherAnInterruptNorAShutdown(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	hung := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	t.Cleanup(hung.Close)
	s := newServer(t, harness.Settings{"backup.repo": hung.URL + "/bucket", "backup.s3.access_key": "key", "backup.s3.secret_key": "secret"})
	s.Start()
	addCustomer(s)
	expectExit := func(p *harness.Process, want string) {
		t.Helper()
		if code, _ := p.Wait(harness.Timeout); code != 1 || !strings.Contains(p.Log.String(), want) {
			t.Fatalf("exit code %d and %q, want 1 and %q", code, p.Log.String(), want)
		}
	}
	// Of two backups, one is refused once the other is running.
	startBackup := func(args ...string) *harness.Process {
		var both [2]*harness.Process
		for i := range both {
			p, err := harness.Start(append([]string{harness.Program(t), "backup", "create", "--config", s.Config}, args...))
			if both[i] = p; err != nil {
				t.Fatal(err)
			}
			t.Cleanup(p.Kill)
		}
		refused := -1
		harness.Until(t, "a backup is refused", func() bool {
			refused = slices.IndexFunc(both[:], func(p *harness.Process) bool { return strings.Contains(p.Log.String(), "already running") })
			return refused >= 0
		})
		return both[1-refused]
	}

	p := startBackup("--repo", hung.URL+"/other")
	send(t, s, 1, 1<<10)
	p.Signal(syscall.SIGINT)
	expectExit(p, "interrupted; earlier backups are not affected")
	harness.Retry(t, "the next backup succeeds", func() error { return s.Try("backup", "create", "--repo", t.TempDir()).Err() })

	p = startBackup()
	s.Stop()
	expectExit(p, "shutting down")
}
