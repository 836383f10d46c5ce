package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
)

// flowStoreEvery is the share of the mail that goes to mailboxes during a join. The rest is delivered.
const flowStoreEvery = 10

// peakMemory is the peak RSS of the leader and the follower, in bytes.
type peakMemory [2]int64

var nodeRoles = [2]string{"leader", "follower"}

// joinSmallStore measures memory use during a join with a tenth of the mail, for comparison with joinStore.
func joinSmallStore(ctx context.Context, b *bench) (err error) {
	s, err := newMailStore(ctx, b, b.storeBytes/10)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	result, err := s.join(ctx)
	if err != nil {
		return err
	}
	b.smallStoreMemory = result.memory
	s.reportMemory(result.memory)
	return nil
}

// joinResult holds the measurements of an uninterrupted join.
type joinResult struct {
	elapsed           time.Duration
	written, peakDisk int64
	memory            peakMemory
}

// join adds a follower while mail flows, checks its mail and stops it.
func (s *mailStore) join(ctx context.Context) (r joinResult, err error) {
	if err := errors.Join(s.addFollower(ctx, 0), evictFromCache(ctx, s.leader.dataDir()), resetPeakRSS(s.leader.pid())); err != nil {
		return r, err
	}
	peakDisk := watchDiskUsage(s.follower.dataDir())
	defer peakDisk()
	received := s.countReceived()
	if r.elapsed, err = s.withFlow(ctx, flowStoreEvery, func() error { return s.catchUp(ctx) }); err != nil {
		return r, err
	}
	if r.written, err = s.waitSettled(ctx); err != nil {
		return r, err
	}
	r.peakDisk, r.memory = peakDisk(), s.peakMemory()
	s.joinReceived = float64(received()) / float64(s.mail.storedBytes)
	return r, s.checkFollower(ctx)
}

// joinStore measures the join of a new node, and compares it with a plain copy of that node's data directory.
func joinStore(ctx context.Context, s *mailStore) error {
	r, err := s.join(ctx)
	if err != nil {
		return err
	}
	// Compression shrinks a directory, and delivered mail in the log enlarges it. The smaller size is the stricter base.
	dir, mailBytes := s.follower.dataDir(), s.mail.storedBytes
	onDisk, _ := diskUsage(dir)
	size := float64(min(onDisk, mailBytes))
	s.report("written by the new node", "× the store", float64(r.written)/size, target{AtMost: 1.2},
		"%s MB; the store is %s MB of mail and %s MB on disk", formatMB(r.written), formatMB(mailBytes), formatMB(onDisk))
	s.report("peak disk use of the new node", "× the store", float64(r.peakDisk)/size, target{AtMost: 1.15}, "%s MB", formatMB(r.peakDisk))
	s.report("received by the new node", "× the mail", s.joinReceived, target{}, "")
	s.reportMemory(r.memory)
	for i, small := range s.b.smallStoreMemory {
		if small > 0 {
			s.report("peak RSS of the "+nodeRoles[i], "× that with a tenth of the mail", float64(r.memory[i])/float64(small), target{AtMost: 1}, "")
		}
	}

	if err := evictFromCache(ctx, dir); err != nil {
		return err
	}
	defer os.RemoveAll(dir + ".copy")
	copyTime, err := s.withFlow(ctx, flowStoreEvery, func() error {
		_, err := runCommand(ctx, "sh", "-c", `cp -a --reflink=never "$0" "$0.copy" && sync`, dir)
		return err
	})
	if err != nil {
		return err
	}
	s.report("speed of the join", "× cp and sync", copyTime.Seconds()/r.elapsed.Seconds(), target{AtLeast: 0.5},
		"join %s s, cp and sync %s s", formatNumber(r.elapsed.Seconds()), formatNumber(copyTime.Seconds()))
	return nil
}

// resumeJoin kills a joining node when it has received half of the mail, and measures how much it receives twice.
func resumeJoin(ctx context.Context, s *mailStore) error {
	if s.joinReceived == 0 {
		if _, err := s.join(ctx); err != nil {
			return err
		}
	}
	if err := s.addFollower(ctx, s.followerDiskBytes()); err != nil {
		return err
	}
	received, half := s.countReceived(), s.mail.storedBytes/2
	var beforeKill int64
	_, err := s.withFlow(ctx, flowStoreEvery, func() error {
		if err := s.follower.spawn(); err != nil {
			return err
		}
		err := waitUntil(ctx, 10*time.Millisecond, "half of the mail is transferred", func() (bool, error) {
			return received() >= half || !s.follower.proc.alive(), nil
		})
		if !s.follower.proc.alive() {
			return errFollowerExited
		}
		s.follower.kill()
		beforeKill, s.follower.joinArgs = received(), nil
		return errors.Join(err, s.catchUp(ctx))
	})
	if err != nil {
		return err
	}
	if _, err := s.waitSettled(ctx); err != nil {
		return err
	}
	total, size := float64(received())/float64(s.mail.storedBytes), float64(s.mail.storedBytes)
	s.report("received again after the kill", "% of the mail", 100*(total-s.joinReceived), target{AtMost: 5},
		"killed at %.0f %%; received %.3f × the mail, and %.3f × without the kill", 100*float64(beforeKill)/size, total, s.joinReceived)
	return s.checkFollower(ctx)
}

// followerDiskBytes returns the size of a file system that the store fills to somewhat less than diskFullPercent.
func (s *mailStore) followerDiskBytes() int64 { return s.mail.storedBytes*135/100 + 1<<30 }

const (
	missedBytes     = 100_000_000
	diskFullPercent = 80
)

var errFollowerExited = errors.New("the follower has exited")

// catchUpMissed measures what a follower with a nearly full disk receives after it has missed a little mail.
func catchUpMissed(ctx context.Context, s *mailStore) error {
	if s.mount == "" {
		if err := s.addFollower(ctx, s.followerDiskBytes()); err != nil {
			return err
		}
	}
	// A follower from an earlier scenario may have missed other mail.
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	if _, err := s.waitSettled(ctx); err != nil {
		return err
	}
	s.follower.stop()
	s.follower.joinArgs = nil
	before := s.mail.storedBytes
	if err := s.missMail(ctx, fullOrQuick[int64](s.b, missedBytes, 10_000_000)); err != nil {
		return err
	}
	missed := s.mail.storedBytes - before
	if s.mount != "" {
		percent, err := fillDisk(ctx, s.mount)
		if err != nil {
			return err
		}
		s.report("follower's disk use before it starts", "%", percent, target{AtLeast: diskFullPercent}, "")
	} else {
		s.b.logf("    the follower's disk is not filled: that requires root")
	}
	if err := resetPeakRSS(s.leader.pid()); err != nil {
		return err
	}
	// All new mail goes to mailboxes, so the follower needs each byte of it once.
	received := s.countReceived()
	elapsed, err := s.withFlow(ctx, 1, func() error { return s.catchUp(ctx) })
	if err != nil {
		return err
	}
	if _, err := s.waitSettled(ctx); err != nil {
		return err
	}
	total, flowed, memory := received(), s.mail.storedBytes-before-missed, s.peakMemory()
	if err := s.checkFollower(ctx); err != nil {
		return err
	}
	state, err := stateBytes(s.follower.dataDir())
	if err != nil {
		return err
	}
	s.report("received by the follower, less the mail that arrived meanwhile", "MB", float64(total-flowed)/1e6, target{AtMost: (1.5*float64(missed) + float64(state)) / 1e6},
		"missed %s MB; the state without bodies is %s MB; %s MB arrived in %s s", formatMB(missed), formatMB(state), formatMB(flowed), formatNumber(elapsed.Seconds()))
	s.reportMemory(memory)
	return nil
}

// missMail stores mail while the follower is stopped, and truncates the leader's log past the follower's last entry.
func (s *mailStore) missMail(ctx context.Context, bytes int64) error {
	applied, err := s.leaderApplied(ctx)
	if err != nil {
		return err
	}
	next := bytes
	return waitUntil(ctx, 2*time.Second, "the leader has truncated its log", func() (bool, error) {
		_, err := s.mail.start(ctx, mailLoad{storeEvery: 1, untilBytes: s.mail.storedBytes + next})()
		next = 1e6 // the last entries are never truncated, so more may have to follow
		if err := errors.Join(err, s.leader.api.Snapshot(ctx)); err != nil {
			return false, err
		}
		first, err := s.firstLogIndex()
		return first > applied+1, err
	})
}

// firstLogIndex returns the index at which the leader's oldest log segment begins.
func (s *mailStore) firstLogIndex() (uint64, error) {
	segments, _ := filepath.Glob(filepath.Join(s.leader.dataDir(), "log", "*"+raftlog.Suffix))
	if len(segments) == 0 {
		return 0, errors.New("the leader has no log segments")
	}
	index, _, _ := strings.Cut(filepath.Base(segments[0]), "-")
	return strconv.ParseUint(index, 10, 64)
}

func (s *mailStore) leaderApplied(ctx context.Context) (uint64, error) {
	status, err := s.leader.api.Cluster(ctx)
	for _, m := range status.Members {
		if m.Node == s.leader.node {
			return m.Applied, err
		}
	}
	return 0, errors.Join(err, errors.New("the leader is not in the cluster status"))
}

// catchUp starts the follower, and waits until it has caught up.
func (s *mailStore) catchUp(ctx context.Context) error {
	if err := s.follower.spawn(); err != nil {
		return err
	}
	return s.waitCaughtUp(ctx)
}

// waitCaughtUp waits until the follower is ready and has applied all that the leader had at the previous poll.
func (s *mailStore) waitCaughtUp(ctx context.Context) error {
	var previous uint64
	err := waitUntil(ctx, 200*time.Millisecond, "the follower has caught up", func() (bool, error) {
		status, err := s.leader.api.Cluster(ctx)
		want, caughtUp := previous, false
		for _, m := range status.Members {
			if m.Node == s.leader.node {
				previous = m.Applied
			} else {
				caughtUp = want > 0 && m.Ready && m.Applied >= want
			}
		}
		return caughtUp || !s.follower.proc.alive(), err
	})
	if !s.follower.proc.alive() {
		return errFollowerExited
	}
	return err
}

// settledBytes is how much a settled node may write in settleInterval.
const (
	settledBytes   = 1 << 20
	settleInterval = 2 * time.Second
)

// waitSettled waits until the follower has caught up and finished its background writes, such as compactions. It
// returns the bytes that the follower's process has written to disk.
func (s *mailStore) waitSettled(ctx context.Context) (written int64, err error) {
	if err := s.waitCaughtUp(ctx); err != nil {
		return 0, err
	}
	written = -settledBytes
	err = waitUntil(ctx, settleInterval, "the follower stops writing", func() (bool, error) {
		counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", s.follower.pid()))
		if err != nil {
			return false, err
		}
		previous := written
		written, err = parseIOCounter(string(counters), "write_bytes")
		return written-previous < settledBytes, err
	})
	return written, err
}

// countReceived returns a function that reports the bytes that the follower has received since this call. That is
// the loopback traffic without the messages on SMTP connections, so it includes all protocol overhead in both
// directions. Messages in transit or in the queue make it too low, so the flow must end before a final reading.
func (s *mailStore) countReceived() func() int64 {
	total := func() int64 {
		loopback, _ := loopbackBytes() // checked by newMailStore
		stored, queued := s.mail.totals()
		return loopback - stored - 2*queued
	}
	before := total()
	return func() int64 { return total() - before }
}

func (s *mailStore) peakMemory() (m peakMemory) {
	for i, n := range []*bsmtpd{s.leader, s.follower} {
		m[i], _ = readProcSize(fmt.Sprintf("/proc/%d/status", n.pid()), "VmHWM:")
	}
	return m
}

func (s *mailStore) reportMemory(m peakMemory) {
	for i, role := range nodeRoles {
		s.report("peak RSS of the "+role, "MiB", mib(m[i]), target{AtMost: 512}, "")
	}
}

// checkFollower checks that the follower lists all mail, stops it, and verifies every byte of its data directory.
func (s *mailStore) checkFollower(ctx context.Context) error {
	if err := s.mail.check(ctx, s.follower); err != nil {
		return err
	}
	s.follower.stop()
	_, err := runCommand(ctx, s.b.binary, "spool", "verify", "--config", s.follower.configPath())
	return err
}

// fillDisk adds a file to the file system at dir so that it is at least diskFullPercent full, and returns the
// resulting percentage.
func fillDisk(ctx context.Context, dir string) (percent float64, err error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return 0, err
	}
	if excess := int64(st.Bavail) - int64(st.Blocks)*(100-diskFullPercent)/100; excess > 0 {
		if _, err := runCommand(ctx, "fallocate", "-l", strconv.FormatInt(excess*int64(st.Bsize), 10), filepath.Join(dir, "filler")); err != nil {
			return 0, err
		}
	}
	err = syscall.Statfs(dir, &st)
	return 100 - 100*float64(st.Bavail)/float64(st.Blocks), err
}

// stateBytes returns the size of the keys and values in a stopped node's state store, without message data ("b/") and
// local records ("own/").
func stateBytes(dir string) (int64, error) {
	return recordBytes(dir, [2]string{"\x00", "b/"}, [2]string{"b0", "own/"}, [2]string{"own0", "\xff"})
}

// recordBytes returns the size of the keys and values in the given key ranges of a stopped node's state store.
func recordBytes(dir string, ranges ...[2]string) (total int64, err error) {
	fsys := host.System().FS
	db, err := datadir.OpenState(fsys, dir, datadir.DiscardLogger{}, kv.Options{FS: fsys, ReadOnly: true, MustExist: true})
	if err != nil {
		return 0, err
	}
	defer db.Close()
	for _, bounds := range ranges {
		for key, value := range db.Scan([]byte(bounds[0]), []byte(bounds[1]), &err) {
			total += int64(len(key) + len(value))
		}
		if err != nil {
			return 0, err
		}
	}
	return total, nil
}
