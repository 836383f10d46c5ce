package node

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/node/config"
)

// Restoring an invalid backup fails without leaving a data directory that a script could go on to use. The progress
// callback may be nil.
func TestHalfABackupIsRefused(t *testing.T) {
	disk := vfs.NewMem()
	h := host.Host{FS: host.MemFS(disk), Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}
	for _, text := range []string{"", "half of it"} {
		if _, err := Restore(h, config.Node{DataDir: "/data", Name: "n1"}, strings.NewReader(text), nil); err == nil || !strings.Contains(err.Error(), "nothing was restored") {
			t.Errorf("%q: %v", text, err)
		}
		if _, err := CheckBackup(strings.NewReader(text)); err == nil {
			t.Errorf("%q is said to be a backup", text)
		}
	}
	if names, err := disk.List("/data"); err == nil {
		t.Errorf("left behind: %v", names)
	}
}
