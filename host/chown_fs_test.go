package host

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
)

// lockEnv is the environment variable that names the file that the test's subprocess tries to lock.
const lockEnv = "BSMTPD_TEST_LOCK"

// A file that root locks in another user's directory stays locked and is owned by that user.
func TestInheritOwnerKeepsLock(t *testing.T) {
	if name := os.Getenv(lockEnv); name != "" {
		if c, err := InheritOwner(System().FS, filepath.Dir(name)).Lock(name); err == nil {
			c.Close()
			t.Fatal("it was not locked")
		}
		return
	}
	if runtime.GOOS != "linux" || os.Geteuid() != 0 {
		t.Skip("only root has files of others")
	}
	const otherUID = 65534
	dir := t.TempDir()
	if err := os.Chown(dir, otherUID, otherUID); err != nil {
		t.Skip(err)
	}
	name := filepath.Join(dir, "LOCK")
	for range 2 { // first a new file, then an existing one
		c, err := InheritOwner(System().FS, dir).Lock(name)
		if err != nil {
			t.Fatal(err)
		}
		child := exec.Command(os.Args[0], "-test.run", "^"+t.Name()+"$")
		child.Env = append(os.Environ(), lockEnv+"="+name)
		if out, err := child.CombinedOutput(); err != nil {
			t.Errorf("another process, while this one has the lock: %v\n%s", err, out)
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}
	info, err := os.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	if owner := info.Sys().(*syscall.Stat_t).Uid; owner != otherUID {
		t.Errorf("the file belongs to user %d", owner)
	}
}
