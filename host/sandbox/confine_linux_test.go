//go:build amd64 || arm64

package sandbox

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"bsmtpd/host"
)

const envDir = "CONFINE_TEST_DIR"

// runInSubprocess reruns the test in a subprocess, because sandboxing cannot be undone. In the subprocess it
// returns a directory that contains entries (see createTree). In the parent it returns "".
func runInSubprocess(t *testing.T, entries ...string) (dir string) {
	t.Helper()
	if dir := os.Getenv(envDir); dir != "" {
		return dir
	}
	if err := checkLandlock(); err != nil {
		t.Skip(err)
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), envDir+"="+createTree(t, entries...))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return ""
}

// startLockedThread starts an OS thread and returns a function that runs its argument on that thread.
func startLockedThread() func(func()) {
	work, done := make(chan func()), make(chan struct{})
	go func() {
		runtime.LockOSThread()
		for f := range work {
			f()
			done <- struct{}{}
		}
	}()
	run := func(f func()) { work <- f; <-done }
	run(func() {})
	return run
}

func TestConfineNodeRestrictsAccess(t *testing.T) {
	dir := runInSubprocess(t, "data/log/1", "data/shelf/0", "data/state → $/disk/state", "disk/state/1", "drop/link → /", "drop/bad/0", "etc/conf", "home/diary")
	if dir == "" {
		return
	}
	if err := os.Chdir(dir); err != nil {
		t.Fatal(err)
	}
	runOnThread := startLockedThread()
	c, err := ConfineNode(Policy{Privileges: Auto, Landlock: Require, Seccomp: Require, ReadPaths: []string{"etc/conf"}, WriteDirs: []string{"data"}, DropDirs: []string{"drop"}})
	if err != nil || !c.Landlock || !c.Seccomp || c.Unprivileged == c.Root {
		t.Fatalf("%+v, %v", c, err)
	}
	read := func(name string) error { _, err := host.ReadFile(host.System().FS, name, 100); return err }
	socket := func(family int) error { _, err := unix.Socket(family, unix.SOCK_DGRAM, 0); return err }
	ioctl := func(request uint) error { _, err := unix.IoctlGetInt(-1, request); return err }
	runOnThread(func() {
		for name, c := range map[string]struct{ got, want error }{
			"read its configuration":     {read("etc/conf"), nil},
			"link from log to shelf":     {os.Link("data/log/1", "data/shelf/1"), nil},
			"write on the other disk":    {os.WriteFile("data/state/1", nil, 0o600), nil},
			"set a link aside":           {os.Rename("drop/link", "drop/bad/link"), nil},
			"open a socket":              {socket(unix.AF_INET), nil},
			"ask what is not sent":       {ioctl(unix.SIOCOUTQ), unix.EBADF},
			"read elsewhere":             {read("home/diary"), host.ErrOutsideSandbox},
			"write its configuration":    {os.WriteFile("etc/conf", nil, 0o600), fs.ErrPermission},
			"link out of its data":       {os.Rename("drop/bad/link", "data/link"), fs.ErrPermission},
			"run another program":        {exec.Command("/bin/true").Run(), fs.ErrPermission},
			"open another kind of it":    {socket(unix.AF_PACKET), unix.ENOSYS},
			"ask a device":               {ioctl(unix.BLKSSZGET), unix.ENOSYS},
			"make a call that is not in": {unix.Unshare(0), unix.ENOSYS},
			"have a namespace":           {runInNamespace(), unix.ENOSYS},
		} {
			if !errors.Is(c.got, c.want) {
				t.Errorf("%s: %v, want %v", name, c.got, c.want)
			}
		}
		if remaining, _ := permittedCaps(); remaining&^(fileCaps|workerCaps) != 0 {
			t.Errorf("it still has %s", capabilityNames())
		}
	})
}

func runInNamespace() error {
	cmd := exec.Command(selfExe, "-test.run=^$")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWUTS}
	return cmd.Run()
}

func TestDisabledOrUnavailableFeaturesAreReported(t *testing.T) {
	if runInSubprocess(t) == "" {
		return
	}
	if err := denySyscall(unix.SYS_LANDLOCK_CREATE_RULESET); err != nil {
		t.Fatal(err)
	}
	c, err := ConfineNode(Policy{Privileges: Off, Landlock: Auto, Seccomp: Off})
	if err != nil || c.Landlock || !strings.Contains(c.NoLandlockReason, "blocks landlock") || c.Seccomp || c.NoSeccompReason != "node.sandbox.seccomp is off" {
		t.Errorf("%+v, %v", c, err)
	}
	if _, err := ConfineNode(Policy{Privileges: Off, Landlock: Require, Seccomp: Off}); err == nil || !strings.HasPrefix(err.Error(), "node.sandbox.landlock is required") {
		t.Errorf("required: %v", err)
	}
}

// denySyscall installs a filter that forbids one system call, as a service manager might.
func denySyscall(sysno uint32) error {
	return filter{bpfLoad(offsetSyscall), bpfJumpEq(sysno, 1, 0), bpfReturn(unix.SECCOMP_RET_ALLOW)}.install(unix.EPERM)
}

// BenchmarkSyscall measures the overhead of the seccomp filter. The filter stays installed in the process, so run
// the benchmark alone:
//
//	go test ./host/sandbox -run - -bench .
func BenchmarkSyscall(b *testing.B) {
	calls := func(b *testing.B) {
		b.Run("by its number", func(b *testing.B) {
			for b.Loop() {
				unix.Getppid()
			}
		})
		b.Run("by an argument", func(b *testing.B) {
			for b.Loop() {
				unix.RawSyscall(unix.SYS_IOCTL, ^uintptr(0), unix.SIOCOUTQ, 0)
			}
		})
	}
	b.Run("free", calls)
	if err := installNodeFilter(); err != nil {
		b.Skip(err)
	}
	b.Run("filtered", calls)
}
