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

// Most of a cell's memory. Libraries take it without asking package attachment's limits.
const (
	softMemoryLimit = 192 << 20 // from here on Go works hard to stay below
	maxMemory       = 256 << 20 // a file that needs more is Closed
	HardMemoryLimit = 384 << 20 // the system gives no more: the process ends
)

// What a cell does beside the files.
const (
	watchdogInterval = 20 * time.Millisecond
	idleDelay        = 500 * time.Millisecond
	maxIdleMemory    = 24 << 20 // an idle cell that has more gives it back
)

// Process is what a cell knows of the process that it is.
type Process struct {
	In              io.ReadCloser // from the server
	Out             io.Writer
	SandboxFailures []string             // of its confinement, by the system
	CPUTime         func() time.Duration // of the processor, since it began
	ParentExited    func() bool          // the server has ended
}

// Serve looks into files until there is no input any more, or until a file has taken too much. The
// process must end then: some library may still be at that file.
func Serve(p Process) error {
	return serve(p, attachment.DefaultLimits(), (*attachment.Inspector).Inspect)
}

// inspectFunc is package attachment's, but in tests.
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

// worker looks into the files of one message after the other.
type worker struct {
	p         Process
	inspect   inspectFunc
	in        *bufio.Reader
	limits    attachment.Limits
	inspector *attachment.Inspector // at the message
	reported  int                   // of its findings
	watchdog  *time.Timer           // calls watch
	done      chan error

	mu         sync.Mutex  // guards what follows, and p.Out
	current    *fileHeader // the file that is looked into; nil: none
	cpuStart   time.Duration
	cpuLimit   time.Duration        // that the message may take
	peakMemory int64                // most that the message has used
	findings   []attachment.Finding // in the file, as far as is known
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

// handleFile looks into a file, reads it to its end, and answers.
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
	if w.current == nil { // watch has answered
		return errDisconnected
	}
	w.current = nil
	w.reported = len(w.inspector.Findings())
	return w.sendResult(w.findings, "")
}

// startMessage begins a message.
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

// saveFindings keeps what was found for the case that the file must be given up. inside calls it, by the
// limit for time, whenever it reads.
func (w *worker) saveFindings() {
	if findings := w.inspector.Findings()[w.reported:]; len(findings) != len(w.findings) {
		w.mu.Lock()
		w.findings = findings
		w.mu.Unlock()
	}
}

// sendResult says what was found; w.mu is held.
func (w *worker) sendResult(findings []attachment.Finding, exitReason string) error {
	w.peakMemory = max(w.peakMemory, memoryInUse())
	return writeJSON(w.p.Out, frameResult, fileResult{Findings: findings, CPUTime: int64(w.cpuUsed()), PeakMemory: w.peakMemory, ExitReason: exitReason})
}

// enforceLimits looks now and then whether a file takes too much. If so it answers for it, and ends all.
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
	case w.cpuUsed() > w.cpuLimit*3/2: // inside, which ends most looks in good order, was not asked
		reason = fmt.Sprintf("inspection takes more than %s", w.cpuLimit.Round(time.Second/10))
	default:
		w.watchdog.Reset(watchdogInterval)
		return
	}
	findings := append(slices.Clip(w.findings), attachment.UninspectedFinding(w.current.Attachment, "cannot be inspected: "+reason))
	w.current = nil
	w.p.In.Close() // the server may be writing still; now it reads
	w.stop(w.sendResult(findings, reason))
}

// memoryInUse is what Go has from the system.
func memoryInUse() int64 {
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return int64(s[0].Value.Uint64() - s[1].Value.Uint64())
}
