package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// mailStore is a cluster with large mailboxes, which the store-* scenarios share. The leader is its only voter, and
// at most one learner follows it. test/bench/README.md defines the measures.
type mailStore struct {
	b       *bench
	size    int64 // bytes in mailboxes after the initial fill
	cluster *localCluster
	leader  *bsmtpd
	mail    *mailSource
	sink    *customerServers
	config  serverConfig
	maxRate float64 // messages per second that the leader alone accepts and delivers

	follower *bsmtpd // nil if there is none
	mount    string  // mount point of the follower's own file system; empty if it has none

	joinReceived float64 // bytes received per stored byte in an uninterrupted join; 0 until measured
	repo         string  // backup repository; empty until the first backup
}

const (
	bytesPerAccount   = 5_000_000
	largeAccountBytes = 100_000_000
)

// withStore adapts a scenario that uses the shared store, which is filled on first use.
func withStore(run func(context.Context, *mailStore) error) func(context.Context, *bench) error {
	return func(ctx context.Context, b *bench) error {
		if b.store == nil {
			s, err := newMailStore(ctx, b, b.storeBytes)
			if err != nil {
				return err
			}
			b.store = s
		}
		err := run(ctx, b.store)
		if err != nil && b.store.follower != nil {
			b.logf("    end of the follower's log:\n%s", b.store.follower.logTail())
			b.store.follower.kill() // the next scenario starts with a new one
		}
		return err
	}
}

func newMailStore(ctx context.Context, b *bench, size int64) (*mailStore, error) {
	if _, err := loopbackBytes(); err != nil {
		return nil, skipError("requires Linux: " + err.Error())
	}
	s := &mailStore{b: b, size: size, cluster: newLocalCluster(b)}
	if err := s.fill(ctx); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// fill starts the leader, measures its maximum rate and fills the mailboxes.
func (s *mailStore) fill(ctx context.Context) error {
	route, err := freeAddr()
	if err != nil {
		return err
	}
	if s.sink, err = startCustomerServers([]string{route}, func(arrival) {}, "PIPELINING", "CHUNKING"); err != nil {
		return err
	}
	s.config = serverConfig{route: route, connections: 4, settings: map[string]any{"node.provider_domains": []string{providerDomain}}}
	if s.b.quick { // a short log, so that little mail is enough to truncate it
		s.config.settings["node.raft.retention_bytes"], s.config.settings["node.raft.snapshot_bytes"] = "8MiB", "4MiB"
	}
	s.cluster.initialNodes = 1
	if err := s.cluster.start(ctx, s.config); err != nil {
		return err
	}
	s.leader = s.cluster.nodes[0]
	s.mail = &mailSource{mix: newMailMix(), addr: s.leader.smtp, accounts: int(max(10, s.size/bytesPerAccount)), stored: map[int]string{}}
	accounts := populatedServer{s.leader, s.mail.accounts}
	if err := accounts.importAccounts(ctx, func(int) string { return route }); err != nil {
		return err
	}
	if _, err := s.leader.api.AddAccount(ctx, wire.Account{Login: largeAccount, Quota: hugeQuota, Route: route + "/none"}); err != nil {
		return err
	}
	start := time.Now()
	accepted, _, err := s.sendAtFullRate(ctx, time.After(s.rateDuration()))
	if err != nil {
		return err
	}
	s.maxRate = float64(accepted) / time.Since(start).Seconds()
	start = time.Now()
	if _, err := s.mail.start(ctx, mailLoad{storeEvery: 1, untilBytes: s.size, largeShare: min(largeAccountBytes/float64(s.size), 0.3)})(); err != nil {
		return err
	}
	s.b.logf("    stored %s MB in %d messages for %d accounts in %s; at most %s messages/s are accepted and delivered",
		formatMB(s.mail.storedBytes), len(s.mail.stored), s.mail.accounts+1, time.Since(start).Round(time.Second), formatNumber(s.maxRate))
	if first, _ := s.firstLogIndex(); first <= 1 { // a new node would replay the log of a small store
		if err := s.leader.api.Snapshot(ctx); err != nil {
			return err
		}
	}
	s.leader.stop() // a new process holds no memory from the fill
	return s.startLeader(ctx)
}

func (s *mailStore) startLeader(ctx context.Context) error {
	if err := s.leader.launch(ctx); err != nil {
		return err
	}
	return waitUntil(ctx, 20*time.Millisecond, "the leader is ready", func() (bool, error) { return s.leader.isReady(ctx), nil })
}

// rateDuration returns the length of a rate measurement. It is shorter for small stores, which serve as trials.
func (s *mailStore) rateDuration() time.Duration {
	if s.b.storeBytes < 1e9 {
		return time.Second
	}
	return 5 * time.Second
}

// sendAtFullRate sends mail for delivery until the channel yields a value, and waits until it is delivered. It returns
// the number of accepted messages and the acceptance rate per second.
func (s *mailStore) sendAtFullRate(ctx context.Context, until <-chan time.Time) (accepted int64, rate float64, err error) {
	start := time.Now()
	stop := s.mail.start(ctx, mailLoad{})
	select {
	case <-until:
	case <-ctx.Done():
	}
	if accepted, err = stop(); err != nil {
		return 0, 0, err
	}
	rate = float64(accepted) / time.Since(start).Seconds()
	return accepted, rate, s.waitDelivered(ctx)
}

func (s *mailStore) waitDelivered(ctx context.Context) error {
	return waitUntil(ctx, 20*time.Millisecond, "the queue is empty", func() (bool, error) {
		n, err := s.leader.queued(ctx)
		return n == 0, err
	})
}

// withFlow calls fn while mail arrives at a quarter of the maximum rate, and returns the duration of fn. Every
// storeEvery-th message goes to a mailbox. withFlow returns when the others have been delivered.
func (s *mailStore) withFlow(ctx context.Context, storeEvery int, fn func() error) (time.Duration, error) {
	stop := s.mail.start(ctx, mailLoad{storeEvery: storeEvery, rate: s.maxRate / 4})
	start := time.Now()
	err := fn()
	elapsed := time.Since(start)
	accepted, flowErr := stop()
	if err := errors.Join(err, flowErr); err != nil {
		return 0, err
	}
	s.b.logf("    mail flowed for %s at %s messages/s; a quarter of the maximum is %s", elapsed.Round(100*time.Millisecond),
		formatNumber(float64(accepted)/time.Since(start).Seconds()), formatNumber(s.maxRate/4))
	return elapsed, s.waitDelivered(ctx)
}

// addFollower replaces the follower with a new one that has not started. If diskBytes is not zero and this process
// runs as root, the follower gets its own file system of that size.
func (s *mailStore) addFollower(ctx context.Context, diskBytes int64) error {
	if err := s.removeFollower(ctx); err != nil {
		return err
	}
	f, err := s.cluster.prepareNode(ctx, s.config)
	if err != nil {
		return err
	}
	s.follower, s.cluster.nodes = f, append(s.cluster.nodes, f)
	f.nodeSettings["node.cluster.learner"] = true
	if diskBytes > 0 && os.Geteuid() == 0 {
		if err := mountDisk(ctx, f.dir, diskBytes); err != nil {
			return err
		}
		s.mount = f.dir
		if diskBytes < 10e9 { // the default thresholds would take most of the free space
			f.nodeSettings["node.low_space.soft_bytes"], f.nodeSettings["node.low_space.hard_bytes"] = 0, 0
		}
	}
	return f.writeConfig(s.config)
}

// removeFollower removes the follower, if any, from the cluster and from the disk.
func (s *mailStore) removeFollower(ctx context.Context) error {
	if s.follower == nil {
		return nil
	}
	s.follower.kill()
	if _, err := s.leader.api.RemoveMember(ctx, s.follower.node, "bench"); err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	dir := s.follower.dataDir()
	s.follower = nil
	if err := s.unmount(); err != nil {
		return err
	}
	return os.RemoveAll(dir)
}

func (s *mailStore) unmount() error {
	if s.mount == "" {
		return nil
	}
	dir := s.mount
	s.mount = ""
	return unmountDisk(dir)
}

// mountDisk mounts a new ext4 file system of the given size on dir. It requires root.
func mountDisk(ctx context.Context, dir string, size int64) error {
	const script = `truncate -s "$1" "$0.img" && mkfs.ext4 -q -m 0 -E lazy_journal_init=1 "$0.img" && mount -o loop,noinit_itable "$0.img" "$0"`
	_, err := runCommand(ctx, "sh", "-c", script, dir, strconv.FormatInt(size, 10))
	return err
}

// unmountDisk deletes a file system that mountDisk has created.
func unmountDisk(dir string) error {
	if _, err := runCommand(context.Background(), "umount", "--lazy", dir); err != nil {
		return err
	}
	return os.Remove(dir + ".img")
}

// close stops all processes. Unless -keep is set, it deletes the mail, to make room for the next store.
func (s *mailStore) close() error {
	s.cluster.stop()
	if s.sink != nil {
		s.sink.stop()
	}
	err := s.unmount()
	for _, n := range s.cluster.nodes {
		if !s.b.keepDir {
			err = errors.Join(err, os.RemoveAll(n.dataDir()))
		}
	}
	return err
}

// report records a result of the running scenario.
func (s *mailStore) report(name, unit string, value float64, want target, noteFormat string, args ...any) {
	clusterReport{s.b}.add(name, unit, value, want, fmt.Sprintf(noteFormat, args...))
}

func formatMB(bytes int64) string { return formatNumber(float64(bytes) / 1e6) }

// runCommand runs a program and returns its output. An error includes the output.
func runCommand(ctx context.Context, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	killOnParentExit(cmd)
	output, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", filepath.Base(name), strings.Join(args, " "), err, output)
	}
	return string(output), nil
}

// evictFromCache writes the files below dir to disk and drops them from the page cache.
func evictFromCache(ctx context.Context, dir string) error {
	const script = `sync && find "$0" -ignore_readdir_race -type f -size +1M -exec dd if={} iflag=nocache count=0 status=none ';'`
	_, err := runCommand(ctx, "sh", "-c", script, dir)
	return err
}
