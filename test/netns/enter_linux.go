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

// inside says in the environment that this process is in namespaces of its own.
const inside = "TEST_LAB_INSIDE"

// firstDoor is the file descriptor of the first door; the others follow it.
const firstDoor = 3

// Enter brings this program into new namespaces for network and mounts, by running
// it once more with the same arguments: in the process that called it, it returns
// the exit code of the other and run is false; in the other, run is true. A
// non-nil error says why there can be no laboratory here; the program then goes on
// as it is.
//
// Each door is HOST:PORT of the machine outside, of which Door gives the listener: so people can
// reach with their browser what runs in there.
//
// It belongs at the start of TestMain.
func Enter(doors ...string) (code int, run bool, err error) {
	if os.Getenv(inside) != "" {
		return 0, true, settle()
	}
	// The child ends with the thread that made it.
	runtime.LockOSThread()
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Args[0] = os.Args[0]
	cmd.Env = append(os.Environ(), inside+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	for _, addr := range doors {
		f, err := doorway(addr)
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
	// What ends the other is for it to say: it tidies up, and reports.
	hush := make(chan os.Signal, 1)
	signal.Notify(hush, os.Interrupt, unix.SIGTERM, unix.SIGQUIT)
	go func() {
		for s := range hush {
			cmd.Process.Signal(s)
		}
	}()
	err = cmd.Wait()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return max(exit.ExitCode(), 1), false, nil
	}
	if err != nil {
		return 1, false, err
	}
	return 0, false, nil
}

// doorway listens outside. A socket stays in the network in which it was made, whoever has it.
func doorway(addr string) (*os.File, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen outside the namespace: %w", err)
	}
	defer l.Close()
	return l.(*net.TCPListener).File()
}

// Door is the listener of a door that was named to Enter, by its place there.
func Door(i int) (net.Listener, error) {
	fd, err := unix.Dup(firstDoor + i)
	if err != nil {
		return nil, fmt.Errorf("there is no outside listener %d: %w", i, err)
	}
	f := os.NewFile(uintptr(fd), "door")
	defer f.Close()
	return net.FileListener(f)
}

// Sweep ends all other processes in this network: servers leave children behind, and these would keep it.
// It does nothing outside of Enter's.
func Sweep() {
	own, err := os.Readlink("/proc/thread-self/ns/net") // the first thread may have become a room
	if os.Getenv(inside) == "" || err != nil {
		return
	}
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range all {
		pid, err := strconv.Atoi(filepath.Base(dir))
		if at, gone := os.Readlink(dir + "/ns/net"); err == nil && gone == nil && at == own && pid != os.Getpid() {
			syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// settle keeps what is mounted from now on to these namespaces, and finds out
// whether there can be network devices.
func settle() error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("no mounts of its own: %w", err)
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("no network devices can be made here: /dev/net/tun: %w", err)
	}
	return unix.Close(fd)
}

// Disk mounts a file system in memory of so many bytes at dir, which only this
// process and its children see.
func Disk(dir string, bytes int64) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=700", bytes)); err != nil {
		return fmt.Errorf("mount a small file system at %s: %w", dir, err)
	}
	return nil
}

// Unmount takes away what Disk has mounted.
func Unmount(dir string) error { return unix.Unmount(dir, unix.MNT_DETACH) }

// Free is the room that is left on the file system of dir, in bytes.
func Free(dir string) (int64, error) {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	return int64(st.Bavail) * st.Bsize, err
}

// Fill takes all room on the file system of dir but so many bytes, with one file
// of that name in it.
func Fill(dir, name string, leave int64) error {
	f, err := os.OpenFile(dir+"/"+name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	free, err := Free(dir)
	if err != nil || free <= leave {
		return err
	}
	end, _ := f.Seek(0, 2)
	if err := unix.Fallocate(int(f.Fd()), 0, end, free-leave); err != nil && err != unix.ENOSPC {
		return fmt.Errorf("fill %s: %w", dir, err)
	}
	return nil
}
