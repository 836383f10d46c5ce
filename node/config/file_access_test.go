package config

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
)

// deniedFS opens no file, even for root.
type deniedFS struct{ host.FS }

func (deniedFS) Open(string, ...vfs.OpenOption) (vfs.File, error) { return nil, fs.ErrPermission }

func TestUnreadableKeyStopsOnlyAStartThatNeedsIt(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		section, disabled string
		starting, fails   bool
	}{
		{"api", "relay.listen", true, true},
		{"api", "api.address", true, false},
		{"relay", "api.address", true, true},
		{"relay", "relay.listen", true, false},
		{"smtpd", "api.address", false, false},
	} {
		conf, err := Load(Options{FS: deniedFS{host.System().FS}, User: strconv.Itoa(os.Geteuid()), Starting: c.starting,
			Flags: map[string]string{c.section + ".tls_cert": key, c.section + ".tls_key": key, c.disabled: ""}})
		text := fmt.Sprint(err)
		if err == nil {
			text = fmt.Sprint(conf.Warnings())
		}
		if (err != nil) != c.fails || !strings.Contains(text, "permission denied") {
			t.Errorf("%+v: error %v, text %s", c, err, text)
		}
	}
}
