package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// clockTick is the unit of CPU time in /proc. It is the same on all Linux architectures that Go supports.
const clockTick = time.Second / 100

// procStat holds fields of /proc/PID/stat.
type procStat struct {
	parent   int
	cpu      time.Duration // CPU time of the process itself
	childCPU time.Duration // CPU time of its children that have exited
}

func readStat(pid int) (procStat, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return procStat{}, err
	}
	// Skip the command name, which is in parentheses and may contain any character.
	text := string(b)
	f := strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
	if len(f) < 15 {
		return procStat{}, fmt.Errorf("/proc/%d/stat is too short", pid)
	}
	n := func(i int) int { v, _ := strconv.Atoi(f[i]); return v }
	return procStat{
		parent:   n(1),
		cpu:      time.Duration(n(11)+n(12)) * clockTick,
		childCPU: time.Duration(n(13)+n(14)) * clockTick,
	}, nil
}

// processTree returns the PIDs of root and all its descendants.
func processTree(root int) []int {
	if _, err := readStat(root); root == 0 || err != nil {
		return nil
	}
	children := map[int][]int{}
	dirs, _ := os.ReadDir("/proc")
	for _, d := range dirs {
		if pid, err := strconv.Atoi(d.Name()); err == nil {
			if s, err := readStat(pid); err == nil {
				children[s.parent] = append(children[s.parent], pid)
			}
		}
	}
	out := []int{root}
	for i := 0; i < len(out); i++ {
		out = append(out, children[out[i]]...)
	}
	return out
}

func (g *processGroup) treeCPU() (time.Duration, error) {
	var sum time.Duration
	pids := processTree(g.rootPID)
	for _, pid := range pids {
		if s, err := readStat(pid); err == nil {
			sum += s.cpu + s.childCPU
		}
	}
	if len(pids) == 0 {
		return 0, fmt.Errorf("process %d has exited", g.rootPID)
	}
	return sum, nil
}

// memoryUsage is the memory use of a set of processes, in bytes.
type memoryUsage struct {
	pss       int64 // proportional set size: private pages plus a share of shared pages
	anonymous int64 // the part of pss that is not mapped from files: mainly heap and stacks
	rss       int64
	processes int
}

func (g *processGroup) memory() memoryUsage {
	var m memoryUsage
	for _, pid := range g.pids() {
		rollup := fmt.Sprintf("/proc/%d/smaps_rollup", pid)
		if pss, ok := readProcSize(rollup, "Pss:"); ok {
			anonymous, _ := readProcSize(rollup, "Pss_Anon:")
			m.pss, m.anonymous = m.pss+pss, m.anonymous+anonymous
			m.processes++
		}
		rss, _ := readProcSize(fmt.Sprintf("/proc/%d/status", pid), "VmRSS:")
		m.rss += rss
	}
	return m
}

// readProcSize returns the named size, in bytes, from a file with lines of the form "Name: N kB".
func readProcSize(file, name string) (int64, bool) {
	b, err := os.ReadFile(file)
	if err != nil {
		return 0, false
	}
	for line := range strings.Lines(string(b)) {
		if rest, ok := strings.CutPrefix(line, name); ok {
			n, err := strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(rest), "kB")), 10, 64)
			return n << 10, err == nil
		}
	}
	return 0, false
}

// watchMemory samples the memory use of g at the given interval until stop is called. stop returns the maximum of
// each field, and may be called more than once.
func watchMemory(g *processGroup, interval time.Duration) (stop func() memoryUsage) {
	quit, done := make(chan struct{}), make(chan memoryUsage)
	go func() {
		var peak memoryUsage
		t := time.NewTicker(interval)
		defer t.Stop()
		for {
			m := g.memory()
			peak.pss, peak.rss, peak.processes = max(peak.pss, m.pss), max(peak.rss, m.rss), max(peak.processes, m.processes)
			peak.anonymous = max(peak.anonymous, m.anonymous)
			select {
			case <-t.C:
			case <-quit:
				done <- peak
				return
			}
		}
	}()
	return sync.OnceValue(func() memoryUsage { close(quit); return <-done })
}

// diskUsage returns the disk space allocated to a directory tree, in bytes. Hard links count once.
func diskUsage(dir string) (int64, error) {
	var sum int64
	linked := map[uint64]bool{}
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return nil // files may be deleted during the walk
		}
		if i, err := d.Info(); err == nil {
			if s, ok := i.Sys().(*syscall.Stat_t); ok && !linked[s.Ino] {
				sum += s.Blocks * 512
				if s.Nlink > 1 {
					linked[s.Ino] = true
				}
			}
		}
		return nil
	})
	return sum, err
}

// watchDiskUsage samples the diskUsage of dir ten times a second until stop is called. stop returns the maximum, and
// may be called more than once.
func watchDiskUsage(dir string) (stop func() int64) {
	quit, done := make(chan struct{}), make(chan int64)
	go func() {
		for peak := int64(0); ; {
			usage, _ := diskUsage(dir)
			peak = max(peak, usage)
			select {
			case <-time.After(100 * time.Millisecond):
			case <-quit:
				done <- peak
				return
			}
		}
	}()
	return sync.OnceValue(func() int64 { close(quit); return <-done })
}

// resetPeakRSS sets a process's peak RSS (VmHWM) to its current RSS; see proc_pid_clear_refs(5).
func resetPeakRSS(pid int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0)
}

// parseIOCounter returns the named counter from text that contains the lines of /proc/PID/io.
func parseIOCounter(text, name string) (int64, error) {
	for line := range strings.Lines(text) {
		if value, ok := strings.CutPrefix(line, name+":"); ok {
			return strconv.ParseInt(strings.TrimSpace(value), 10, 64)
		}
	}
	return 0, fmt.Errorf("no I/O counter %s in %q", name, text)
}

// loopbackBytes returns the bytes that have passed the loopback interface of this network namespace.
func loopbackBytes() (n int64, err error) {
	text, err := os.ReadFile("/proc/self/net/dev")
	if err != nil {
		return 0, err
	}
	_, counters, _ := strings.Cut(string(text), " lo:")
	_, err = fmt.Sscan(counters, &n)
	return n, err
}

// countFiles counts the regular files in the given directory trees.
func countFiles(dirs ...string) int {
	n := 0
	for _, dir := range dirs {
		filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
			if err == nil && d.Type().IsRegular() {
				n++
			}
			return nil
		})
	}
	return n
}
