package worker

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"sync"
	"time"

	"bsmtpd/filter/attachment"
)

// Memory limits of a worker process. They are needed because allocations in libraries are not covered by
// attachment.Limits.
const (
	softMemoryLimit = 192 << 20 // soft limit for the garbage collector
	maxMemory       = 256 << 20 // a file that needs more is reported as unreadable
	HardMemoryLimit = 384 << 20 // enforced by the operating system; the process dies
)

// Parameters of a worker's watchdog and idle timer.
const (
	watchdogInterval = 20 * time.Millisecond
	idleDelay        = 500 * time.Millisecond
	maxIdleMemory    = 24 << 20 // above this, an idle worker returns memory to the system
)

// Process provides Serve with access to the worker process that it runs in.
type Process struct {
	In              io.ReadCloser // frames from the server
	Out             io.Writer
	SandboxFailures []string             // sandbox restrictions that the system refused to apply
	CPUTime         func() time.Duration // returns the CPU time used since the process started
	ParentExited    func() bool          // reports whether the server has exited
}

// Serve inspects files until the input ends or a file exceeds the memory or time limit. The process must then exit,
// because a library may still be processing that file.
func Serve(p Process) error {
	return serve(p, attachment.DefaultLimits(), (*attachment.Inspector).Inspect)
}

// inspectFunc is the type of attachment.Inspector.Inspect, which tests replace.
type inspectFunc func(*attachment.Inspector, attachment.Attachment, int64, io.Reader)

func serve(p Process, limits attachment.Limits, inspect inspectFunc) error {
	debug.SetMemoryLimit(softMemoryLimit)
	w := &worker{p: p, inspect: inspect, in: bufio.NewReaderSize(p.In, maxChunkSize), done: make(chan error, 1), limits: limits}
	w.watchdog = time.AfterFunc(time.Hour, w.enforceLimits)
	defer w.watchdog.Stop()
	if err := writeJSON(p.Out, frameHello, hello{p.SandboxFailures}); err != nil {
		return err
	}
	go func() { w.stop(w.run()) }()
	return <-w.done
}

// worker is the state of a worker process, which inspects one message at a time.
type worker struct {
	p         Process
	inspect   inspectFunc
	in        *bufio.Reader
	limits    attachment.Limits
	inspector *attachment.Inspector // for the current message
	reported  int                   // number of the inspector's findings already sent
	watchdog  *time.Timer           // calls enforceLimits
	done      chan error

	mu         sync.Mutex  // guards the fields below and p.Out
	current    *fileHeader // the file being inspected; nil if there is none
	cpuStart   time.Duration
	cpuLimit   time.Duration        // CPU time allowed for the current message
	peakMemory int64                // peak memory use for the current message
	findings   []attachment.Finding // findings for the current file so far
}

func (w *worker) stop(err error) {
	select {
	case w.done <- err:
	default:
	}
}

func (w *worker) run() error {
	idle := time.AfterFunc(time.Hour, func() {
		if memoryInUse() > maxIdleMemory {
			debug.FreeOSMemory()
		}
	})
	defer idle.Stop()
	for {
		var h fileHeader
		if err := readJSON(w.in, frameFile, &h); err != nil {
			if err == io.EOF {
				return nil
			}
			return err
		}
		idle.Stop()
		if err := w.handleFile(&h); err != nil {
			return err
		}
		idle.Reset(idleDelay)
	}
}

// handleFile inspects a file, drains its remaining content, and sends the result.
func (w *worker) handleFile(h *fileHeader) error {
	if h.First || w.inspector == nil {
		w.startMessage()
	}
	w.mu.Lock()
	w.current, w.findings = h, nil
	w.cpuLimit += attachment.ExtraTime(h.Size)
	w.mu.Unlock()
	w.watchdog.Reset(watchdogInterval)
	c := &contentReader{r: w.in}
	w.inspect(w.inspector, h.Attachment, h.Size, c)
	_, err := io.Copy(io.Discard, c)
	w.watchdog.Stop()
	if errors.Is(err, errDisconnected) {
		return err
	}
	w.saveFindings()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.current == nil { // enforceLimits has already sent a result
		return errDisconnected
	}
	w.current = nil
	w.reported = len(w.inspector.Findings())
	return w.sendResult(w.findings, "")
}

// startMessage resets the inspector and the resource accounting for a new message.
func (w *worker) startMessage() {
	w.mu.Lock()
	w.cpuStart, w.cpuLimit, w.peakMemory = w.p.CPUTime(), w.limits.Time, 0
	w.mu.Unlock()
	l := w.limits
	l.CPUTime = func() time.Duration {
		w.saveFindings()
		return w.cpuUsed()
	}
	w.inspector, w.reported = attachment.NewInspector(l), 0
}

func (w *worker) cpuUsed() time.Duration { return w.p.CPUTime() - w.cpuStart }

// saveFindings saves the current file's findings, so that enforceLimits can send them if it aborts the file. The
// inspector calls it through Limits.CPUTime on every read.
func (w *worker) saveFindings() {
	if findings := w.inspector.Findings()[w.reported:]; len(findings) != len(w.findings) {
		w.mu.Lock()
		w.findings = findings
		w.mu.Unlock()
	}
}

// sendResult sends the result for the current file. w.mu must be held.
func (w *worker) sendResult(findings []attachment.Finding, exitReason string) error {
	w.peakMemory = max(w.peakMemory, memoryInUse())
	return writeJSON(w.p.Out, frameResult, fileResult{Findings: findings, CPUTime: int64(w.cpuUsed()), PeakMemory: w.peakMemory, ExitReason: exitReason})
}

// enforceLimits runs periodically during an inspection. If the memory or time limit is exceeded, it sends the
// file's result and stops the worker. It also stops the worker if the server has exited.
func (w *worker) enforceLimits() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.current == nil {
		return
	}
	if w.p.ParentExited() {
		w.stop(errDisconnected)
		return
	}
	memory, reason := memoryInUse(), ""
	w.peakMemory = max(w.peakMemory, memory)
	switch {
	case memory > maxMemory:
		reason = fmt.Sprintf("inspection requires more than %d MiB of memory", maxMemory>>20)
	case w.cpuUsed() > w.cpuLimit*3/2: // the inspector normally stops at cpuLimit, but has not checked it
		reason = fmt.Sprintf("inspection takes more than %s", w.cpuLimit.Round(time.Second/10))
	default:
		w.watchdog.Reset(watchdogInterval)
		return
	}
	findings := append(slices.Clip(w.findings), attachment.UninspectedFinding(w.current.Attachment, "cannot be inspected: "+reason))
	w.current = nil
	w.p.In.Close() // unblocks the server if it is still writing, so that it reads the result
	w.stop(w.sendResult(findings, reason))
}

// memoryInUse returns the bytes that the Go runtime has obtained from the system and not released.
func memoryInUse() int64 {
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return int64(s[0].Value.Uint64() - s[1].Value.Uint64())
}
