package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// processGroup tracks a server's processes and their descendants, including the CPU time of exited ones. It uses a
// cgroup, which is accurate. If no cgroup can be created, it reads the process tree from /proc, which misses
// orphaned processes.
type processGroup struct {
	dir     string // cgroup directory; empty if there is no cgroup
	v2      bool
	rootPID int  // the server's main process
	self    bool // the server runs in this process; only cpu applies
}

// newProcessGroup tries to create a child of this process's cgroup for CPU accounting, using the cpuacct controller
// of cgroup v1, or else cgroup v2.
func newProcessGroup(name string) *processGroup {
	cgroups, _ := os.ReadFile("/proc/self/cgroup")
	for line := range strings.Lines(string(cgroups)) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(parts) != 3 {
			continue
		}
		for c := range strings.SplitSeq(parts[1], ",") {
			if c == "cpuacct" {
				if g := createCgroup("/sys/fs/cgroup/"+parts[1], parts[2], name, "cpuacct.usage"); g != nil {
					return g
				}
			}
		}
	}
	for line := range strings.Lines(string(cgroups)) {
		if path, ok := strings.CutPrefix(strings.TrimSpace(line), "0::"); ok {
			if g := createCgroup("/sys/fs/cgroup", path, name, "cpu.stat"); g != nil {
				g.v2 = true
				return g
			}
		}
	}
	return &processGroup{}
}

func createCgroup(mount, parent, name, file string) *processGroup {
	dir := filepath.Join(mount, parent, fmt.Sprintf("bsmtpd-bench-%d-%s", os.Getpid(), name))
	if os.Mkdir(dir, 0o755) != nil {
		return nil
	}
	g := &processGroup{dir: dir}
	if _, err := os.Stat(filepath.Join(dir, file)); err != nil {
		g.remove()
		return nil
	}
	return g
}

// command returns a command that runs the program inside the group.
func (g *processGroup) command(path string, args ...string) *exec.Cmd {
	if g.dir == "" {
		return exec.Command(path, args...)
	}
	join := append([]string{"-c", `echo $$ >"$0" && exec "$@"`, filepath.Join(g.dir, "cgroup.procs"), path}, args...)
	return exec.Command("/bin/sh", join...)
}

// cpu returns the total user and system CPU time that the group has used.
func (g *processGroup) cpu() (time.Duration, error) {
	switch {
	case g.self:
		return ownCPU(), nil
	case g.dir == "":
		return g.treeCPU()
	case !g.v2:
		b, err := os.ReadFile(filepath.Join(g.dir, "cpuacct.usage"))
		if err != nil {
			return 0, err
		}
		n, err := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64)
		return time.Duration(n), err
	}
	b, err := os.ReadFile(filepath.Join(g.dir, "cpu.stat"))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(b)) {
		if text, ok := strings.CutPrefix(line, "usage_usec "); ok {
			n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
			return time.Duration(n) * time.Microsecond, err
		}
	}
	return 0, fmt.Errorf("%s/cpu.stat has no usage_usec", g.dir)
}

// pids returns the PIDs of the group's running processes.
func (g *processGroup) pids() []int {
	if g.dir == "" {
		return processTree(g.rootPID)
	}
	b, _ := os.ReadFile(filepath.Join(g.dir, "cgroup.procs"))
	var out []int
	for word := range strings.FieldsSeq(string(b)) {
		if pid, err := strconv.Atoi(word); err == nil {
			out = append(out, pid)
		}
	}
	return out
}

// terminate stops the group's remaining processes with SIGTERM, then SIGKILL, and removes the cgroup.
func (g *processGroup) terminate() {
	if g.dir == "" && g.rootPID == 0 {
		return
	}
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		for range 100 {
			pids := g.pids()
			if len(pids) == 0 {
				g.remove()
				return
			}
			for _, pid := range pids {
				syscall.Kill(pid, sig)
			}
			time.Sleep(50 * time.Millisecond)
		}
	}
	g.remove()
}

// remove removes the cgroup. It retries, because the kernel may report the cgroup as busy just after its processes
// have exited.
func (g *processGroup) remove() {
	for range 50 {
		if g.dir == "" || os.Remove(g.dir) == nil {
			break
		}
		time.Sleep(20 * time.Millisecond)
	}
	g.dir, g.rootPID = "", 0
}
