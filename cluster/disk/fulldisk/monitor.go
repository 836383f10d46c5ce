package fulldisk

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// Level is how much space the data directory's file system has left for mail.
type Level uint8

// The levels, in order of severity.
const (
	OK       Level = iota
	Low            // new mail is deferred; queues keep draining
	Critical       // only the results of work in progress are recorded
)

var levelNames = [...]string{"enough", "low", "out"}

// levelOf compares the free space with the thresholds (guarantee C13). It returns the level and a description of
// the shortage. A total of 0 bytes or inodes means that the file system does not count them.
func levelOf(c Thresholds, disk vfs.DiskUsage, inodes, totalInodes uint64) (Level, string) {
	free := mail.Size(disk.AvailBytes)
	bytesReason := func(threshold mail.Size) string {
		return fmt.Sprintf("%s free of %s, threshold %s", free, mail.Size(disk.TotalBytes), threshold)
	}
	inodesReason := func(threshold int64) string {
		return fmt.Sprintf("%d inodes free of %d, threshold %d", inodes, totalInodes, threshold)
	}
	hasInodes, hasSize := totalInodes > 0, disk.TotalBytes > 0
	switch {
	case hasSize && free < c.HardBytes:
		return Critical, bytesReason(c.HardBytes)
	case hasInodes && inodes < uint64(c.HardInodes):
		return Critical, inodesReason(c.HardInodes)
	case hasSize && free < c.SoftBytes:
		return Low, bytesReason(c.SoftBytes)
	case hasInodes && inodes < uint64(c.SoftInodes):
		return Low, inodesReason(c.SoftInodes)
	}
	return OK, ""
}

// reclaimInterval is the minimum time between calls of Hooks.Reclaim. Without these calls, a node that defers new
// mail and has empty queues would append nothing to its log, and so never truncate it.
const reclaimInterval = 10 * time.Second

// Thresholds are the free space limits of a Monitor. Below a soft limit, new mail is deferred. Below a hard limit, the
// node stops processing mail. A limit of 0 is disabled.
type Thresholds struct {
	SoftBytes, HardBytes   mail.Size
	SoftInodes, HardInodes int64
	CheckInterval          time.Duration
}

// Hooks connect a Monitor to the rest of the node. Each may be nil.
type Hooks struct {
	CheckDir   func()       // stops the node if the directory is gone
	OnChange   func(Level)  // called after each change of level
	Reclaim    func()       // frees unneeded log and state files; called periodically while space is short
	WriteError func() error // returns why writes currently fail, regardless of the thresholds
}

// Usage is the space on the data directory's file system, in bytes.
type Usage struct {
	Total, Free int64 // Total is 0 if it is unknown
	DataDir     int64 // used by the data directory
}

// Monitor watches the file system of the data directory.
type Monitor struct {
	fs    host.FS
	dir   string
	log   *slog.Logger
	state prometheus.Gauge
	free  prometheus.Gauge
	hooks Hooks

	lastReclaim time.Time // when Hooks.Reclaim was last called; used only by Check

	mu     sync.Mutex // guards the fields below
	conf   Thresholds
	level  Level
	reason string
}

// NewMonitor returns a Monitor for the file system of dir.
func NewMonitor(fs host.FS, dir string, conf Thresholds, log *slog.Logger, reg *metric.Registry, hooks Hooks) *Monitor {
	return &Monitor{fs: fs, dir: dir, conf: conf, log: log, hooks: hooks,
		state: reg.Gauge("disk_space_state", "Free space state of the data directory's file system: 0 OK, 1 low (new mail deferred), 2 critical (not ready, delivery paused)."),
		free:  reg.Gauge("disk_free_bytes", "Bytes free on the data directory's file system."),
	}
}

// SetThresholds replaces the thresholds, starting with the next check.
func (m *Monitor) SetThresholds(c Thresholds) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.conf = c
}

// Run calls Check periodically until ctx is done.
func (m *Monitor) Run(ctx context.Context) error {
	for {
		m.Check()
		m.mu.Lock()
		interval := m.conf.CheckInterval
		m.mu.Unlock()
		if host.Sleep(ctx, max(interval, 100*time.Millisecond)) != nil {
			return nil
		}
	}
}

// Check measures the free space and updates the level.
func (m *Monitor) Check() {
	if m.hooks.CheckDir != nil {
		m.hooks.CheckDir()
	}
	disk, err := m.fs.GetDiskUsage(m.dir)
	var inodes, total uint64
	if err == nil {
		inodes, total, err = m.fs.InodesFree(m.dir)
	}
	if err != nil {
		m.log.Warn("cannot check free disk space; keeping the previous state", "directory", m.dir, "error", err)
		return
	}
	m.free.Set(float64(disk.AvailBytes))
	m.mu.Lock()
	prev := m.level
	m.level, m.reason = levelOf(m.conf, disk, inodes, total)
	if m.hooks.WriteError != nil {
		if err := m.hooks.WriteError(); err != nil {
			m.level, m.reason = Critical, err.Error()
		}
	}
	level, reason := m.level, m.reason
	m.mu.Unlock()
	m.state.Set(float64(level))
	if level != OK && m.hooks.Reclaim != nil && time.Since(m.lastReclaim) > reclaimInterval {
		m.lastReclaim = time.Now()
		m.hooks.Reclaim()
	}
	if level == prev {
		return
	}
	if level == OK {
		m.log.Info("disk space recovered; accepting mail again", "directory", m.dir)
	} else {
		m.log.Error("low disk space; deferring new mail", "directory", m.dir, "state", levelNames[level], "reason", reason)
	}
	if m.hooks.OnChange != nil {
		m.hooks.OnChange(level)
	}
}

// Admit returns nil if new mail may be accepted. Otherwise it returns the reason as an error of kind LowSpace (452)
// or Unavailable (421).
func (m *Monitor) Admit() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch m.level {
	case Low:
		return mail.Fail(mail.LowSpace, "the mail store is low on disk space: "+m.reason)
	case Critical:
		return mail.Fail(mail.Unavailable, wire.NoSpace+": "+m.reason)
	}
	return nil
}

// Usage returns the size and free space of the file system, and the size of the data directory.
func (m *Monitor) Usage() (Usage, error) {
	disk, err := m.fs.GetDiskUsage(m.dir)
	if err != nil {
		return Usage{}, err
	}
	return Usage{Total: int64(disk.TotalBytes), Free: int64(disk.AvailBytes), DataDir: m.dirSize(m.dir)}, nil
}

// dirSize returns the allocated size of all files under dir. It skips files that are deleted meanwhile.
func (m *Monitor) dirSize(dir string) (sum int64) {
	names, err := m.fs.List(dir)
	if err != nil {
		return 0
	}
	for _, name := range names {
		path := m.fs.PathJoin(dir, name)
		switch info, err := m.fs.Stat(path); {
		case err != nil:
		case info.IsDir():
			sum += m.dirSize(path)
		default:
			sum += host.AllocatedSize(info)
		}
	}
	return sum
}
