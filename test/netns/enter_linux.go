package netns

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// insideEnv is the environment variable that marks the process that Enter started in the new namespaces.
const insideEnv = "TEST_LAB_INSIDE"

// firstListenerFD is the file descriptor of the first host listener that Enter passes on. The others follow it.
const firstListenerFD = 3

// Enter reruns this program with the same arguments in new network and mount namespaces. In the parent, it waits
// for the child and returns its exit code, with run set to false. In the child, run is true. A non-nil error
// explains why namespaces are unavailable; the program can then continue without them.
//
// Enter listens on each of hostAddrs (HOST:PORT) in the original namespace. The child gets these listeners from
// HostListener, so that a browser on the host can reach servers inside.
//
// Call Enter at the start of TestMain.
func Enter(hostAddrs ...string) (code int, run bool, err error) {
	if os.Getenv(insideEnv) != "" {
		return 0, true, setUpNamespace()
	}
	// Pdeathsig kills the child when the thread that started it exits.
	runtime.LockOSThread()
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Args[0] = os.Args[0]
	cmd.Env = append(os.Environ(), insideEnv+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	for _, addr := range hostAddrs {
		f, err := listenOnHost(addr)
		if err != nil {
			return 0, true, err
		}
		defer f.Close()
		cmd.ExtraFiles = append(cmd.ExtraFiles, f)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS, Pdeathsig: unix.SIGKILL}
	if os.Getuid() != 0 {
		cmd.SysProcAttr.Cloneflags |= unix.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}}
	}
	if err := cmd.Start(); err != nil {
		return 0, true, fmt.Errorf("no namespaces can be made here: %w", err)
	}
	// Forward signals to the child, so that it can clean up and report before it exits.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, unix.SIGTERM, unix.SIGQUIT)
	go func() {
		for s := range signals {
			cmd.Process.Signal(s)
		}
	}()
	err = cmd.Wait()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return max(exit.ExitCode(), 1), false, nil
	}
	if err != nil {
		return 1, false, err
	}
	return 0, false, nil
}

// listenOnHost opens a listener in the host's network namespace. A socket stays in the namespace in which it was
// created, even if another process inherits it.
func listenOnHost(addr string) (*os.File, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen outside the namespace: %w", err)
	}
	defer l.Close()
	return l.(*net.TCPListener).File()
}

// HostListener returns the listener for the address at index i of the arguments to Enter.
func HostListener(i int) (net.Listener, error) {
	fd, err := unix.Dup(firstListenerFD + i)
	if err != nil {
		return nil, fmt.Errorf("there is no outside listener %d: %w", i, err)
	}
	f := os.NewFile(uintptr(fd), "door")
	defer f.Close()
	return net.FileListener(f)
}

// KillOthers kills all other processes in this network namespace. Servers can leave child processes behind, which
// would keep the namespace alive. KillOthers does nothing outside the namespaces of Enter.
func KillOthers() {
	ownNS, err := os.Readlink("/proc/thread-self/ns/net") // the main thread may have entered a node's namespace
	if os.Getenv(insideEnv) == "" || err != nil {
		return
	}
	procDirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range procDirs {
		pid, err := strconv.Atoi(filepath.Base(dir))
		if ns, linkErr := os.Readlink(dir + "/ns/net"); err == nil && linkErr == nil && ns == ownNS && pid != os.Getpid() {
			syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// setUpNamespace makes future mounts private to this mount namespace, and checks that TUN devices are available.
func setUpNamespace() error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("no mounts of its own: %w", err)
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("no network devices can be made here: /dev/net/tun: %w", err)
	}
	return unix.Close(fd)
}

// MountDisk mounts a tmpfs of the given size at dir. Only this process and its children can see it.
func MountDisk(dir string, bytes int64) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=700", bytes)); err != nil {
		return fmt.Errorf("mount a small file system at %s: %w", dir, err)
	}
	return nil
}

// Unmount undoes MountDisk.
func Unmount(dir string) error { return unix.Unmount(dir, unix.MNT_DETACH) }

// FreeSpace returns the available space on the file system of dir, in bytes.
func FreeSpace(dir string) (int64, error) {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	return int64(st.Bavail) * st.Bsize, err
}

// FillDisk creates or extends the named file in dir until only leave bytes of its file system are free.
func FillDisk(dir, name string, leave int64) error {
	f, err := os.OpenFile(dir+"/"+name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	free, err := FreeSpace(dir)
	if err != nil || free <= leave {
		return err
	}
	end, _ := f.Seek(0, 2)
	if err := unix.Fallocate(int(f.Fd()), 0, end, free-leave); err != nil && err != unix.ENOSPC {
		return fmt.Errorf("fill %s: %w", dir, err)
	}
	return nil
}
