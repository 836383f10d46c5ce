package main

import (
	"os/exec"
	"testing"
	"time"
)

// Without cgroups, a server's descendants are found through their parent PIDs.
func TestProcessGroupWithoutCgroup(t *testing.T) {
	if _, err := readStat(1); err != nil {
		t.Skipf("no /proc here: %v", err)
	}
	g := &processGroup{}
	r, err := startProcess(exec.Command("/bin/sh", "-c", "sh -c 'i=0; while [ $i -lt 200000 ]; do i=$((i+1)); done'; sleep 60 & wait"))
	if err != nil {
		t.Fatal(err)
	}
	g.rootPID = r.cmd.Process.Pid
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		used, err := g.cpu()
		if err != nil {
			t.Fatal(err)
		}
		if used > 0 && len(g.pids()) == 2 {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s of CPU in %d processes", used, len(g.pids()))
		}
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
