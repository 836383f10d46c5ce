package upgrade

import (
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/machine"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// The current build opens the data directories, object store, backup file and backup repository of each release. It has
// the same customer data as the release, delivers every message once and unchanged, and accepts new mail.
func TestDataAndBackupsOfReleasesOpenWhole(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	for _, f := range fixtures {
		t.Run(f.name(), func(t *testing.T) {
			t.Parallel()
			d := f.load(t)
			if f.backups {
				d.checkRestore(t, "cluster", "restore", d.path(backupFile))
			}
			if f.hasRepository() {
				d.checkRestore(t, "backup", "restore", "--repo", d.path(repositoryDir))
			}
			d.checkUpgrade(t)
		})
	}
}

// checkRestore restores a backup of the release, and checks its contents.
func (d *storedData) checkRestore(t *testing.T, command ...string) {
	t.Helper()
	r := d.newReceiver(t, d.Messages[:d.BackedUp])
	s := newServer(t, 1)
	d.configure(s, r.sink)
	s.Set(harness.Settings{"node.cluster.listen": nil})
	s.CLI(append(command, "--config", s.Config)...)
	s.startAndSend(r.ledger)
	d.checkCustomerData(t, s)
	r.resumeDelivery(t, s)
	r.audit(t, testCluster{s})
	s.Stop()
	s.verifyDataDir(t, buildCurrent)
}

// checkUpgrade starts the current build on the data directories, and checks their contents.
func (d *storedData) checkUpgrade(t *testing.T) {
	t.Helper()
	r := d.newReceiver(t, d.Messages)
	tc := d.newCluster(t, buildCurrent, r.sink)
	s := tc[0]
	mailboxes := s.enableMailbox()
	s.verifyDataDir(t, buildCurrent)
	if len(tc) == 1 {
		s.startAndSend(r.ledger)
	} else {
		tc.startAll(t)
	}
	if d.release == buildPrevious {
		d.crashAndRollBack(t, tc, r.ledger)
	}
	tc.waitProtocol(t, machine.ProtocolVersion)
	for _, s := range tc {
		r.newSender(testCluster{s}).sendN(1)
	}
	d.checkCustomerData(t, s) // stopAndCompare shows that the other nodes have the same
	if !d.hasFeatures() {
		s.setPassword(t, "devries")
		mailboxes.checkPOP3(t, "devries")
	}
	if d.hasRepository() {
		d.checkRepository(t, s)
	}
	r.resumeDelivery(t, s)
	r.audit(t, tc)
	tc.stopAndCompare(t)
}

// crashAndRollBack checks that neither build's crash prevents a rollback, and then finalizes the upgrade.
func (d *storedData) crashAndRollBack(t *testing.T, tc testCluster, l *ledger) {
	t.Helper()
	for _, b := range []build{buildPrevious, buildCurrent} {
		l.newSender(tc).sendN(1)
		for _, s := range tc {
			s.Kill()
			s.useBuild(b)
		}
		tc.startAll(t)
		d.checkCustomerData(t, tc[0])
	}
	harness.Retry(t, "the upgrade is finalized", func() error { return tc[0].Try("cluster", "finalize").Err() })
}

// checkRepository adds a backup that builds on the release's, and restores it.
func (d *storedData) checkRepository(t *testing.T, s *server) {
	t.Helper()
	repo := d.path(repositoryDir)
	s.CLI("backup", "create", "--repo", repo)
	if !d.killed && len(d.Peers) == 0 { // otherwise the server first has to prove that it is not a clone
		expectContains(t, s.CLI("backup", "prune", "--repo", repo, "--keep-last", "1"), "deleted 1 backup")
	}
	s.CLI("backup", "verify", "--repo", repo, "--config", s.Config)
	restored := newServer(t, 1)
	d.configure(restored, "127.0.0.1:1")
	restored.CLI("backup", "restore", "--repo", repo, "--config", restored.Config)
	restored.Start()
	d.checkCustomerData(t, restored)
	restored.Stop()
}

// checkCustomerData checks that s has the data of devries that the release had.
func (d *storedData) checkCustomerData(t *testing.T, s *server) {
	t.Helper()
	age := time.Since(d.Written) // once, so that both lists omit the same kinds
	isExpiring := func(line string) bool { return mayHaveExpired(line, age) }
	want := slices.DeleteFunc(slices.Clone(d.CustomerData), isExpiring)
	got := slices.DeleteFunc(d.dump(t, s), isExpiring)
	if !slices.Equal(got, want) {
		t.Errorf("release %s had\n%s\nand %s has\n%s", d.release, strings.Join(want, "\n"), s.Name(), strings.Join(got, "\n"))
	}
	if !d.hasFeatures() {
		return
	}
	if _, err := s.apiClient("").LogIn(t.Context(), wire.LogIn{Name: "devries", Password: password}); err != nil {
		t.Error(err)
	}
}

// receiver is the server of the customers jansen and mulder, with a ledger that expects the stored messages.
type receiver struct {
	*ledger
	sink     string
	hasSplit bool // mulder exists
}

func (d *storedData) newReceiver(t *testing.T, messages []storedMessage) *receiver {
	l := newLedger()
	for _, m := range messages {
		number, _ := l.newMessage(fromHeader, m.Lines)
		if m.To != "" {
			l.expect(number, m.To)
		}
	}
	return &receiver{ledger: l, sink: l.startSink(t), hasSplit: d.hasSplitCustomer()}
}

// resumeDelivery routes the stored mail to the sink.
func (r *receiver) resumeDelivery(t *testing.T, s *server) {
	t.Helper()
	if r.hasSplit {
		s.setSplitRoute(t, r.sink)
		s.CLI("account", "set", "mulder", "--route", r.sink)
		s.CLI("delivery", "resume", "account/mulder")
		s.Try("queue", "retry", "--account", "mulder") // fails if the mail has left already
	}
	s.CLI("account", "set", "jansen", "--route", r.sink)
	s.CLI("delivery", "resume", "account/jansen")
}

// The previous release can downgrade a directory to protocol version 1. Its log then ends with a command that the
// current build cannot apply, and need not.
func TestADowngradedDirectoryOpensWhole(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc := newTestCluster(t, 1, buildPrevious)
	s := tc[0]
	tc.addCustomer(t, "127.0.0.1:1") // unreachable, so the mail stays queued
	l := newLedger()
	l.newSender(tc).sendN(5)
	s.Stop()
	harness.MustRun(t, s.Program, "spool", "downgrade", "--config", s.Config)

	s.useBuild(buildCurrent)
	s.startAndSend(l)
	if got := tc.agreedStatus(t); got.Messages != 6 {
		t.Errorf("%d of 6 messages are there", got.Messages)
	}
	s.Stop()
	s.verifyDataDir(t, buildCurrent)
}
