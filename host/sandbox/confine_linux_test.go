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

// apart runs the test again in a process of its own, for what is given up does not come back. There it
// gives the folder with the things; here nothing.
func apart(t *testing.T, things ...string) (dir string) {
	t.Helper()
	if dir := os.Getenv(envDir); dir != "" {
		return dir
	}
	if err := hasLandlock(); err != nil {
		t.Skip(err)
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), envDir+"="+plant(t, things...))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return ""
}

// onOlderThread gives what runs a function on a thread that exists now.
func onOlderThread() func(func()) {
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

func TestANodeSeesItsOwnAndNothingElse(t *testing.T) {
	dir := apart(t, "data/log/1", "data/shelf/0", "data/state → $/disk/state", "disk/state/1", "drop/link → /", "drop/bad/0", "etc/conf", "home/diary")
	if dir == "" {
		return
	}
	if err := os.Chdir(dir); err != nil {
		t.Fatal(err)
	}
	older := onOlderThread()
	c, err := Node(Plan{Privileges: Auto, Landlock: Require, Seccomp: Require, Read: []string{"etc/conf"}, Write: []string{"data"}, Drop: []string{"drop"}})
	if err != nil || !c.Landlock || !c.Seccomp || c.Unprivileged == c.Root {
		t.Fatalf("%+v, %v", c, err)
	}
	read := func(name string) error { _, err := host.ReadFile(host.System().FS, name, 100); return err }
	socket := func(family int) error { _, err := unix.Socket(family, unix.SOCK_DGRAM, 0); return err }
	ioctl := func(request uint) error { _, err := unix.IoctlGetInt(-1, request); return err }
	older(func() {
		for what, c := range map[string]struct{ got, want error }{
			"read its configuration":     {read("etc/conf"), nil},
			"link from log to shelf":     {os.Link("data/log/1", "data/shelf/1"), nil},
			"write on the other disk":    {os.WriteFile("data/state/1", nil, 0o600), nil},
			"set a link aside":           {os.Rename("drop/link", "drop/bad/link"), nil},
			"open a socket":              {socket(unix.AF_INET), nil},
			"ask what is not sent":       {ioctl(unix.SIOCOUTQ), unix.EBADF},
			"read elsewhere":             {read("home/diary"), host.ErrOutside},
			"write its configuration":    {os.WriteFile("etc/conf", nil, 0o600), fs.ErrPermission},
			"link out of its data":       {os.Rename("drop/bad/link", "data/link"), fs.ErrPermission},
			"run another program":        {exec.Command("/bin/true").Run(), fs.ErrPermission},
			"open another kind of it":    {socket(unix.AF_PACKET), unix.ENOSYS},
			"ask a device":               {ioctl(unix.BLKSSZGET), unix.ENOSYS},
			"make a call that is not in": {unix.Unshare(0), unix.ENOSYS},
			"have a namespace":           {inNamespace(), unix.ENOSYS},
		} {
			if !errors.Is(c.got, c.want) {
				t.Errorf("%s: %v, want %v", what, c.got, c.want)
			}
		}
		if left, _ := held(); left&^(forFiles|forCells) != 0 {
			t.Errorf("it still has %s", capabilityNames())
		}
	})
}

func inNamespace() error {
	cmd := exec.Command(ownProgram, "-test.run=^$")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWUTS}
	return cmd.Run()
}

func TestWhatIsOffOrCannotBeHadIsTold(t *testing.T) {
	if apart(t) == "" {
		return
	}
	if err := filterWithout(unix.SYS_LANDLOCK_CREATE_RULESET); err != nil {
		t.Fatal(err)
	}
	c, err := Node(Plan{Privileges: Off, Landlock: Auto, Seccomp: Off})
	if err != nil || c.Landlock || !strings.Contains(c.WhyNoLandlock, "blocks landlock") || c.Seccomp || c.WhyNoSeccomp != "node.confine.seccomp is off" {
		t.Errorf("%+v, %v", c, err)
	}
	if _, err := Node(Plan{Privileges: Off, Landlock: Require, Seccomp: Off}); err == nil || !strings.HasPrefix(err.Error(), "node.confine.landlock is required") {
		t.Errorf("required: %v", err)
	}
}

// filterWithout is a service manager's filter that forbids one call.
func filterWithout(call uint32) error {
	return filter{load(offCall), ifIs(call, 1, 0), answer(unix.SECCOMP_RET_ALLOW)}.install(unix.EPERM)
}

// BenchmarkACall tells what the filter costs. Its process has it afterwards: go test ./host/sandbox -run - -bench .
func BenchmarkACall(b *testing.B) {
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
	if err := filterNode(); err != nil {
		b.Skip(err)
	}
	b.Run("filtered", calls)
}
