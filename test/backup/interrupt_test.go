package backup

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestAHungRepositoryDelaysNeitherAnInterruptNorAShutdown(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	requests := make(chan struct{}, 100)
	hung := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		requests <- struct{}{}
		<-r.Context().Done()
	}))
	t.Cleanup(hung.Close)
	s := newServer(t, harness.Settings{"backup.repo": hung.URL + "/bucket", "backup.s3.access_key": "key", "backup.s3.secret_key": "secret"})
	s.Start()
	addCustomer(s)
	startBackup := func(args ...string) *harness.Process {
		p, err := harness.Start(append([]string{harness.Program(t), "backup", "create", "--config", s.Config}, args...))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Kill)
		harness.Until(t, "the backup waits for the repository", func() bool { return len(requests) > 0 })
		<-requests
		return p
	}
	expectExit := func(p *harness.Process, want string) {
		t.Helper()
		if code, _ := p.Wait(harness.Timeout); code != 1 || !strings.Contains(p.Log.String(), want) {
			t.Fatalf("exit code %d and %q, want 1 and %q", code, p.Log.String(), want)
		}
	}

	p := startBackup("--repo", hung.URL+"/other")
	expectFailure(t, s.Try("backup", "create"), "already running")
	send(t, s, 1, 1<<10)
	p.Signal(syscall.SIGINT)
	expectExit(p, "interrupted; earlier backups are not affected")
	harness.Retry(t, "the next backup succeeds", func() error { return s.Try("backup", "create", "--repo", t.TempDir()).Err() })

	p = startBackup()
	s.Stop()
	expectExit(p, "shutting down")
}
