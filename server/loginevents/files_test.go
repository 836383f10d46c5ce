package loginevents

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/test/tier"
)

const dir = "/data/logins/"

// dropFile writes a file and renames it into the watched directory.
func (f *fixture) dropFile(name, content string) {
	f.t.Helper()
	file, err := f.fs.Create("/data/"+"part", vfs.WriteCategoryUnspecified)
	if err == nil {
		_, err = file.Write([]byte(content))
	}
	if err == nil {
		err = errors.Join(file.Close(), f.fs.Rename("/data/part", dir+name))
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

// waitForScan waits until the directory has been rescanned.
func (f *fixture) waitForScan() {
	time.Sleep(10 * time.Second)
	synctest.Wait()
}

func (f *fixture) list(path string) []string {
	f.t.Helper()
	names, err := f.fs.List(path)
	if err != nil {
		f.t.Fatal(err)
	}
	slices.Sort(names)
	return names
}

func (f *fixture) eventSummaries() (out []string) {
	for _, e := range f.recorder.recorded() {
		s := kindNames[e.Kind] + " " + string(e.Login)
		if e.Address.IsValid() {
			s += " " + e.Address.String()
		}
		out = append(out, s)
	}
	return out
}

func TestDroppedFileIsAppliedAndRemoved(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.dropFile("2.login", "stop pietersen\n")
		f.dropFile("1.login", "# from the modem pool\r\n\r\nstart Jansen@example.net 192.0.2.10\r\n\tSTART\tpietersen\r\nstop jansen")
		f.dropFile("readme.txt", "start nobody\n")
		f.dropFile(".hidden.login", "start nobody\n")
		f.waitForScan()
		want := []string{"start jansen 192.0.2.10", "start pietersen", "stop jansen", "stop pietersen"}
		if got := f.eventSummaries(); !slices.Equal(got, want) {
			t.Errorf("events = %q, want %q", got, want)
		}
		if got := f.list(dir); !slices.Equal(got, []string{".hidden.login", "bad", "readme.txt"}) {
			t.Errorf("left: %q", got)
		}
		if e := f.recorder.recorded()[0]; e.Source != "file" || e.NAS != "" || e.Address != netip.MustParseAddr("192.0.2.10") {
			t.Errorf("event %+v", e)
		}
		if !strings.Contains(f.log.String(), "from=1.login:3") || f.count("login_files_total", "done") != 2 {
			t.Errorf("log: %s", f.log)
		}
	})
}

func TestUnreadableDirectoryIsAWarningUntilItReturns(t *testing.T) {
	withFixture(t, func(f *fixture) {
		if err := f.fs.RemoveAll(strings.TrimSuffix(dir, "/")); err != nil {
			f.t.Fatal(err)
		}
		f.waitForScan()
		if got := f.server.Warnings(); len(got) != 1 {
			t.Errorf("without the directory: %q", got)
		}
		if err := f.server.makeDir(); err != nil {
			f.t.Fatal(err)
		}
		f.waitForScan()
		if got := f.server.Warnings(); got != nil {
			t.Errorf("with the directory: %q", got)
		}
	})
}

func TestALoginFileMayComeFromWindows(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.dropFile("1.login", "\ufeffstart jansen\r\n")                                                     // Notepad
		f.dropFile("2.login", "\xff\xfe"+strings.Join(strings.Split("stop jansen\r\n", ""), "\x00")+"\x00") // a redirection in PowerShell
		// quotes from echo, a no-break space from a web page, Ctrl-Z from copy
		f.dropFile("3.login", "\"start jansen\" \r\n\u00a0stop jansen\r\n\x1a")
		f.waitForScan()
		if got := f.eventSummaries(); !slices.Equal(got, []string{"start jansen", "stop jansen", "start jansen", "stop jansen"}) {
			t.Errorf("events = %q; log: %s", got, f.log)
		}
	})
}

func TestABadFileIsSetAsideWhole(t *testing.T) {
	bad := map[string]struct{ content, reason string }{
		"word.login":                        {"start jansen\nbegin pietersen\n", `line 2: invalid event`},
		"address.login":                     {"start jansen here\n", `line 1: "here" is not an IP address`},
		"name.login":                        {"start jan/sen\n", `line 1: login "jan/sen"`},
		"more.login":                        {"start jansen 192.0.2.10 now\n", "line 1:"},
		"binary.login":                      {"start jansen\nstop \x00\n", "line 2: not plain text"},
		"wide.login":                        {strings.Repeat("#", maxLineBytes+1) + "\n", "line 1: longer than 1024 bytes"},
		"lines.login":                       {strings.Repeat("#\n", maxFileLines+1), "line 4097: more than 4096 lines"},
		"large.login":                       {strings.Repeat("# \n", maxFileBytes), "larger than 65536 bytes"},
		strings.Repeat("n", 210) + ".login": {"start jansen\n", "the name is longer than 200 bytes"},
	}
	withFixture(t, func(f *fixture) {
		for name, b := range bad {
			f.dropFile(name, b.content)
		}
		if err := f.fs.MkdirAll(dir+"folder.login", 0o755); err != nil {
			t.Fatal(err)
		}
		f.dropFile("zz.login", "start jansen\n")
		f.waitForScan()
		for name, b := range bad {
			reason, err := host.ReadFile(f.fs, dir+"bad/"+badFileName(name)+".reason", 1<<16)
			if err != nil || !strings.Contains(string(reason), b.reason) {
				t.Errorf("%s: %q %v, want %q", name, reason, err, b.reason)
			}
			kept, err := host.ReadFile(f.fs, dir+"bad/"+badFileName(name), 1<<20)
			if err != nil || string(kept) != b.content {
				t.Errorf("%s: kept %d bytes %v", name, len(kept), err)
			}
		}
		if got := f.eventSummaries(); !slices.Equal(got, []string{"start jansen"}) {
			t.Errorf("events = %q", got)
		}
		if got := f.list(dir); !slices.Equal(got, []string{"bad"}) {
			t.Errorf("left: %q", got)
		}
	})
}

// Write access to the directory must not reveal files that only the server can read. Symbolic links are not
// followed, and errors do not quote a misplaced secret.
func TestALinkIsNotFollowedAndASecretIsNotRepeated(t *testing.T) {
	const secret = "5f1d0a77c0ffee"
	system, data := host.System(), t.TempDir()
	cfg := testConfig()
	cfg.Radius.Listen = ""
	f := newFixture(t, cfg)
	f.server = New(cfg, system, data, f.recorder, f.server.log, metric.New())
	if err := f.server.Listen(); err != nil {
		t.Fatal(err)
	}
	in := func(name string) string { return filepath.Join(data, "logins", name) }
	if err := errors.Join(
		os.WriteFile(filepath.Join(data, "api-token"), []byte("start "+secret+"\n"), 0o600),
		os.Symlink(filepath.Join(data, "api-token"), in("link.login")),
		syscall.Mkfifo(in("pipe.login"), 0o644),
		os.WriteFile(in("secret.login"), []byte("start jansen\n"+secret+"\n"), 0o644),
		os.WriteFile(in("words.login"), []byte("token "+secret+"\n"), 0o644),
		os.WriteFile(in("zz.login"), []byte("start jansen\n"), 0o644),
	); err != nil {
		t.Fatal(err)
	}
	f.server.readFiles(t.Context(), &fileProgress{})
	if got := f.eventSummaries(); !slices.Equal(got, []string{"start jansen"}) {
		t.Errorf("events = %q", got)
	}
	for name, want := range map[string]string{
		"link.login": "not a regular file", "pipe.login": "not a regular file", "secret.login": "line 2: invalid event", "words.login": "line 1: invalid event",
	} {
		reason, err := os.ReadFile(in("bad/" + name + ".reason"))
		if err != nil || !strings.Contains(string(reason), want) || strings.Contains(string(reason), secret) {
			t.Errorf("%s: %q %v, want %q and no secret", name, reason, err, want)
		}
	}
	if strings.Contains(f.log.String(), secret) {
		t.Errorf("the log has the secret: %s", f.log)
	}
}

func TestAnOpenDirectoryIsWarnedOf(t *testing.T) {
	system, data := host.System(), t.TempDir()
	cfg := testConfig()
	cfg.Radius.Listen = ""
	f := newFixture(t, cfg)
	f.server = New(cfg, system, data, f.recorder, f.server.log, metric.New())
	for _, open := range []bool{false, true} {
		if open {
			if err := os.Chmod(filepath.Join(data, "logins"), 0o777); err != nil {
				t.Fatal(err)
			}
		}
		if err := f.server.Listen(); err != nil {
			t.Fatal(err)
		}
		if warned := strings.Contains(f.log.String(), "world-writable"); warned != open {
			t.Errorf("open %v, warned %v", open, warned)
		}
	}
}

func TestAFileWaitsUntilItIsCommittedAndKeepsItsPlace(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.recorder.respond = func(n int, e directory.Event) (directory.EventResult, error) {
			if n == 2 || n == 3 {
				return directory.EventResult{}, errLeader
			}
			return directory.EventResult{Login: e.Login, TriggersPush: true}, nil
		}
		f.dropFile("1.login", "start a\nstart b\nstart c\n")
		f.dropFile("2.login", "start d\n")
		f.waitForScan()
		if got := f.list(dir); len(got) != 3 {
			t.Fatalf("left: %q", got)
		}
		f.waitForScan()
		f.waitForScan()
		want := []string{"start a", "start b", "start b", "start b", "start c", "start d"}
		if got := f.eventSummaries(); !slices.Equal(got, want) {
			t.Errorf("events = %q, want %q", got, want)
		}
		if got := f.list(dir); len(got) != 1 {
			t.Errorf("left: %q", got)
		}
	})
}

func TestTheOldestBadFilesGo(t *testing.T) {
	tier.LongUnderRace(t)
	withFixture(t, func(f *fixture) {
		for i := range maxBadFiles + 20 {
			f.dropFile(fmt.Sprintf("%04d.login", i), "nonsense\n")
		}
		f.waitForScan()
		got := f.list(dir + "bad")
		if len(got) != 2*maxBadFiles || got[0] != "0020.login" {
			t.Errorf("%d kept, from %s", len(got), got[0])
		}
	})
}

func TestRealDirectoriesAreWatched(t *testing.T) {
	system, data := host.System(), t.TempDir()
	cfg := testConfig()
	cfg.Radius.Listen = ""
	cfg.Files.RescanInterval = time.Hour
	f := newFixture(t, cfg)
	f.server = New(cfg, system, data, f.recorder, f.server.log, metric.New())
	if err := f.server.Listen(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- f.server.Run(ctx) }()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	if err := host.WriteFile(system.FS, data+"/logins/1.login", []byte("start jansen\n")); err != nil {
		t.Fatal(err)
	}
	for deadline := time.After(time.Minute); len(f.recorder.recorded()) == 0; {
		select {
		case <-tick.C:
		case <-deadline:
			t.Fatal("the file was never read")
		}
	}
	cancel()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

func FuzzFile(f *testing.F) {
	f.Add([]byte("start jansen 192.0.2.10\nstop jansen\n# end\r\n"))
	f.Add([]byte("start jansen 2001:db8::1%eth0"))
	f.Fuzz(func(t *testing.T, data []byte) {
		events, err := parseFile(data, true)
		for _, e := range events {
			if e.event.Login == "" || err != nil {
				t.Fatalf("%+v %v", e, err)
			}
		}
	})
}
