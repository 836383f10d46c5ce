package main

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
)

// Without cgroups, a server's descendants are found through their parent PIDs.
func TestProcessGroupWithoutCgroup(t *testing.T) {
	if _, err := readStat(1); err != nil {
		t.Skipf("no /proc here: %v", err)
	}
	g := &processGroup{}
	// The first child uses CPU time until its utime field in /proc is positive, and exits. The second child stays.
	const script = `sh -c 'while read -r stat </proc/$$/stat; set -- $stat; [ "${14}" = 0 ]; do :; done'; sleep 600 & wait`
	r, err := startProcess(exec.Command("/bin/sh", "-c", script))
	if err != nil {
		t.Fatal(err)
	}
	g.rootPID = r.cmd.Process.Pid
	defer g.terminate()
	harness.Until(t, "the second child sleeps", func() bool {
		return slices.ContainsFunc(g.pids(), func(pid int) bool {
			stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
			return strings.Contains(string(stat), " (sleep) S ")
		})
	})
	if used, err := g.cpu(); err != nil || used == 0 {
		t.Errorf("the group has used %s of CPU time: %v", used, err)
	}
	if m := g.memory(); m.processes != 2 || m.pss == 0 || m.rss < m.pss {
		t.Errorf("memory %+v", m)
	}
	g.terminate()
	select {
	case <-r.exited:
	case <-time.After(time.Minute):
		t.Error("the process is still running")
	}
}
