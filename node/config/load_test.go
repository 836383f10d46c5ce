package config

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

var update = flag.Bool("update", false, "rewrite the golden files and doc/reference/config.md")

// checkGolden compares got with a golden file, or rewrites the file if -update is set.
func checkGolden(t *testing.T, file, got string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatalf("%v; write it with: go test ./node/config -update", err)
	}
	if got == string(want) {
		return
	}
	gotLines, wantLines := strings.Split(got, "\n"), strings.Split(string(want), "\n")
	i := 0
	for i < min(len(gotLines), len(wantLines))-1 && gotLines[i] == wantLines[i] {
		i++
	}
	t.Errorf("%s differs from line %d on; if the change is meant: go test ./node/config -update\ngot:  %s\nwant: %s", file, i+1, gotLines[i], wantLines[i])
}

// memFS is an in-memory file system for one configuration file.
type memFS struct{ host.FS }

func fsWithFile(t *testing.T, name, text string) host.FS {
	t.Helper()
	fs := unwatchableFS{memFS{host.MemFS(vfs.NewMem())}}
	if err := host.WriteFile(fs, name, []byte(text)); err != nil {
		t.Fatal(err)
	}
	return fs
}

func loadYAML(t *testing.T, text string) (*Config, error) {
	t.Helper()
	return Load(Options{FS: fsWithFile(t, "bsmtpd.yaml", text), File: "bsmtpd.yaml"})
}

func TestBadFilesGiveTheirMessages(t *testing.T) {
	files, err := filepath.Glob("testdata/*.yaml")
	if err != nil || len(files) < 8 {
		t.Fatalf("bad files: %v, %v", files, err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			c, err := Load(Options{FS: host.System().FS, File: file})
			if err == nil || c != nil {
				t.Fatalf("%s was accepted", file)
			}
			checkGolden(t, strings.TrimSuffix(file, ".yaml")+".err", err.Error()+"\n")
		})
	}
}

func TestDefaultsAreAConfigurationThatWorks(t *testing.T) {
	c, err := Load(Options{})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := c.Spool.Settings(), spool.DefaultSettings(); got != want {
		t.Errorf("spool defaults: got %+v, want %+v", got, want)
	}
	if got, want := c.Quota.Limits(), (directory.Limits{Quota: 1 << 30, QuotaFiltered: 1 << 30}); got != want {
		t.Errorf("quota defaults: got %+v, want %+v", got, want)
	}
}

func TestLaterSourceWins(t *testing.T) {
	o := Options{
		FS: fsWithFile(t, "c.yaml", "spool: {retry_interval: 1m, sweep_interval: 1h, login_window: 3m}\nnode: {name: file}\n"), File: "c.yaml",
		Environ: []string{"PATH=/bin", "BSMTPD_SPOOL_SWEEP_INTERVAL=2h", "BSMTPD_SPOOL_LOGIN_WINDOW=4m", "BSMTPD_CONFIG=c.yaml",
			"BSMTPD_NODE_PROVIDER_DOMAINS=one.example, two.example", "BSMTPD_TO_TOKEN=secret", "BSMTPD_PORT_25_TCP=tcp://10.0.0.1:25"},
		Flags: map[string]string{"spool.login_window": "5m", "quota.default": "30MiB"},
	}
	c, err := Load(o)
	if err != nil {
		t.Fatal(err)
	}
	want := *Default()
	want.Node.Name = "file"
	want.Spool.Retry, want.Spool.SweepInterval, want.Spool.LoginWindow = time.Minute, 2*time.Hour, 5*time.Minute
	want.Node.ProviderDomains = []mail.Domain{"one.example", "two.example"}
	want.Quota.Default = 30 << 20
	if got := Dump(c); got != Dump(&want) {
		t.Errorf("got:\n%s\nwant:\n%s", got, Dump(&want))
	}
}

func TestEnvAndFlagErrorsNameTheirSource(t *testing.T) {
	_, err := Load(Options{
		Environ: []string{"BSMTPD_SPOOL_RETRY_INTERVAL=soon", "BSMTPD_SPOOL_RETYR_INTERVAL=1m", "BSMTPD_QUOTA_DEFAULT=0"},
		Flags:   map[string]string{"node.nmae": "a", "spol.retry": "1m", "spool.sweep_interval": "1s"},
	})
	want := []string{
		`environment BSMTPD_SPOOL_RETRY_INTERVAL: spool.retry_interval: "soon" is not a duration; use a value such as 30s, 20m, 4h or 5d`,
		`environment BSMTPD_SPOOL_RETYR_INTERVAL: unknown variable; did you mean BSMTPD_SPOOL_RETRY_INTERVAL? (CHANGELOG.md lists removed names)`,
		`flag: node.nmae: unknown key; did you mean "name"? (CHANGELOG.md lists removed names)`,
		`flag: spol.retry: unknown key; valid keys: `,
		`flag: spool.sweep_interval: 1s is out of range; use 1m to 7d`,
		`environment BSMTPD_QUOTA_DEFAULT: quota.default: 0B is out of range; use 1B to 1024TiB`,
	}
	if err == nil {
		t.Fatal("accepted")
	}
	got := strings.Split(err.Error(), "\n")
	ok := slices.EqualFunc(got, want, strings.HasPrefix)
	if !ok {
		t.Errorf("got:\n%s\nwant:\n%s", err, strings.Join(want, "\n"))
	}
	var problems Problems
	if !errors.As(err, &problems) || len(problems) != len(want) {
		t.Errorf("error is %T, want Problems", err)
	}
}

func TestDumpRoundTrip(t *testing.T) {
	c := Default()
	c.Node.Name = "123" // must remain a string
	c.Node.ProviderDomains = []mail.Domain{"example.net"}
	c.Quota.Default = 20<<20 + 1 // not a whole number of any unit
	c.Spool.OutboundLifetime = 100 * time.Hour
	reloaded, err := loadYAML(t, Dump(c))
	if err != nil {
		t.Fatalf("%v in\n%s", err, Dump(c))
	}
	if Dump(reloaded) != Dump(c) || reloaded.Quota != c.Quota || reloaded.Spool != c.Spool {
		t.Errorf("got:\n%s\nwant:\n%s", Dump(reloaded), Dump(c))
	}
}

func TestFilesThatHoldNothingAreTheDefaults(t *testing.T) {
	for _, text := range []string{"", "# nothing\n", "node:\n#  name: a\nspool:\n", "---\n"} {
		c, err := loadYAML(t, text)
		if err != nil || Dump(c) != Dump(Default()) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestAFileThatCannotBeReadIsNamed(t *testing.T) {
	fs := fsWithFile(t, "big.yaml", strings.Repeat("# filler\n", maxFileBytes/9+2))
	for _, file := range []string{"missing.yaml", "big.yaml"} {
		_, err := Load(Options{FS: fs, File: file})
		if err == nil || !strings.Contains(err.Error(), file) {
			t.Errorf("%s: %v", file, err)
		}
	}
}

func TestDocsAreUpToDate(t *testing.T) { checkGolden(t, "../../doc/reference/config.md", Docs()) }

func TestEveryKeyIsDocumented(t *testing.T) {
	var check func(prefix string, s *schema)
	check = func(prefix string, s *schema) {
		for _, sec := range s.sections {
			if sec.path != "" && sec.doc == "" {
				t.Errorf("section %s%s has no doc tag", prefix, sec.path)
			}
			for _, k := range sec.keys {
				if k.doc == "" {
					t.Errorf("key %s%s has no doc tag", prefix, k.path)
				}
				if k.element != nil {
					check(prefix+k.path+"[].", k.element)
				}
			}
		}
	}
	check("", configSchema())
}

func FuzzFile(f *testing.F) {
	files, _ := filepath.Glob("testdata/*.yaml")
	for _, file := range files {
		if b, err := os.ReadFile(file); err == nil {
			f.Add(string(b))
		}
	}
	f.Add("a: &a [*a]\nnode: *a\n")
	f.Fuzz(func(t *testing.T, text string) {
		c, err := loadYAML(t, text)
		if (c == nil) == (err == nil) {
			t.Fatalf("configuration %v and error %v", c, err)
		}
		if err != nil && (err.Error() == "" || strings.Contains(err.Error(), "panic") && !strings.Contains(text, "panic")) {
			t.Fatalf("error text %q", err)
		}
	})
}

// A missing secret file is reported once, although the resulting empty secret is invalid too.
func TestSampleConfigRequiresASecretFile(t *testing.T) {
	sample, err := os.ReadFile("../../deploy/bsmtpd.yaml")
	if err != nil {
		t.Fatal(err)
	}
	_, err = loadYAML(t, string(sample))
	if err == nil || strings.Count(err.Error(), "\n") != 0 || !strings.Contains(err.Error(), "bsmtpd.yaml:31: login.radius.clients[0].secret_file: stat") {
		t.Errorf("without the file of the secret: %v", err)
	}
}

func TestAnAddressIsListenedOnOnce(t *testing.T) {
	_, err := loadYAML(t, "smtpd:\n  listen:\n    - 127.0.0.1:2525\n    - 127.0.0.1:0\n    - 127.0.0.1:0\n    - 127.0.0.1:2525\napi:\n  address: 127.0.0.1:2525\n")
	want := `bsmtpd.yaml:6: smtpd.listen[3]: "127.0.0.1:2525" is already used by another listener; choose another port, or remove one
bsmtpd.yaml:8: api.address: "127.0.0.1:2525" is already used by another listener; choose another port, or remove one`
	if err == nil || err.Error() != want {
		t.Errorf("got  %v\nwant %s", err, want)
	}
}

func TestRangesIncludeTheirLimits(t *testing.T) {
	for text, want := range map[string]string{
		"delivery: {sessions: 1, linger: 0s, window_bytes: 1GiB, claim_ttl: 24h}": "",
		"delivery: {sessions: 0}":           "delivery.sessions: 0 is out of range; use 1 to 20000",
		"delivery: {claim_ttl: 9s}":         "delivery.claim_ttl: 9s is out of range; use 10s to 1d",
		"bounce: {max_original_size: 1TiB}": "bounce.max_original_size: 1TiB is out of range; use 0B to 10MiB",
	} {
		_, err := loadYAML(t, text)
		if (err == nil) != (want == "") || !strings.HasSuffix(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
