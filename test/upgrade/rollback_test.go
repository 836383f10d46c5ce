package upgrade

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/machine"
	"bsmtpd/test/harness"
	"bsmtpd/test/s3server"
	"bsmtpd/test/tier"
)

// Until an upgrade is finalized, the previous release can use all data, backups and objects. Afterward it refuses them.
// Whatever a change stores in a new way belongs in rollbackTest.work.
func TestUpgradeCanBeRolledBackUntilFinalized(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	for _, c := range []rollbackCase{
		{nodes: 1},
		{nodes: 1, encrypted: true, objects: true},
		{nodes: 3, objects: true},
		{nodes: 3, encrypted: true},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			t.Parallel()
			c.start(t).run(t)
		})
	}
}

type rollbackCase struct {
	nodes              int // 1 is a standalone server
	encrypted, objects bool
}

type rollbackTest struct {
	rollbackCase
	*features
	split  *splitCustomer
	repo   string
	queued []int // numbers of the messages for offlineAddress
}

// offlineAddress belongs to a customer whose mail stays queued until the end of the test.
const offlineAddress = "info@smit.example"

// groupAddress leads to the user mailbox groupMember, and to a member that is skipped. Its mail is never fetched.
const (
	groupAddress = "all@choir.example"
	groupMember  = "alto_choir.example"
)

// start starts the previous release.
func (c rollbackCase) start(t *testing.T) *rollbackTest {
	settings := harness.Settings{"history.subjects": true}
	if c.nodes == 1 {
		settings["node.cluster.listen"] = nil
	}
	if c.encrypted {
		key := filepath.Join(t.TempDir(), "key")
		harness.MustRun(t, buildPrevious.binary(t), "key", "new", key)
		settings["node.encryption.key_file"] = key
	}
	if c.objects {
		settings = settings.With(s3server.Start(t).ObjectSettings("mail"))
	}
	f := newFeatures(t, c.nodes, settings)
	s := f.testCluster[0]
	if c.objects {
		s.CLI("objects", "enable")
	}
	s.AddAccount(wire.Account{Login: "smit", Route: f.ledger.startSink(t)})
	s.CLI("delivery", "suspend", "account/smit")
	s.addPopulatedCustomer(t)
	s.CLI("account", "add", "choir")
	s.CLI("domain", "add", "choir.example", "--account", "choir", "--kind", "mailbox")
	s.CLI("mailbox", "add", "alto@choir.example", "--no-password")
	s.CLI("forward", "add", groupAddress, "--to", "alto@choir.example,gone@choir.example")
	return &rollbackTest{rollbackCase: c, features: f, split: newSplitCustomer(t, s, f.ledger), repo: filepath.Join(t.TempDir(), "repo")}
}

func (r *rollbackTest) run(t *testing.T) {
	tc := r.testCluster
	s := tc[0]
	customerData := s.dumpCustomerData(t)
	install := func(b build) (backup string) {
		t.Helper()
		tc.rollOut(t, b, func(s *server) { s.verifyDataDir(t, buildPrevious) })
		backup = r.work(t)
		tc.waitProtocol(t, machine.PreviousProtocol)
		if got := s.dumpCustomerData(t); !slices.Equal(got, customerData) {
			t.Errorf("at first there was\n%q\nand with build %s there is\n%q", customerData, b, got)
		}
		return backup
	}
	r.work(t)

	backup := install(buildCurrent)
	firstEnd := s.rollbackWindowEnd(t)
	for _, restore := range [][]string{{"cluster", "restore", backup}, {"backup", "restore", "--repo", r.repo}} {
		harness.MustRun(t, append(append([]string{buildPrevious.binary(t)}, restore...), "--config", s.Config, "--data", t.TempDir())...)
	}
	install(buildPrevious)
	r.deliverQueued(t)
	install(buildCurrent)
	if end := s.rollbackWindowEnd(t); !end.After(firstEnd) {
		t.Errorf("the window of the second upgrade ends at %s, and that of the first at %s", end, firstEnd)
	}

	expectContains(t, s.CLI("cluster", "finalize"), "the upgrade is finalized")
	tc.waitProtocol(t, machine.ProtocolVersion)
	if status := s.CLI("status"); strings.Contains(status, "finalize") {
		t.Errorf("the status still has a rollback window:\n%s", status)
	}
	backup = r.work(t)
	r.deliverQueued(t)
	r.releaseAll(t, s)
	r.ledger.audit(t, tc)
	if n := strings.Count(s.CLI("mailbox", "list", groupMember, "-o", "json"), "\n"); n != 5 {
		t.Errorf("the group's member has %d of 5 messages", n)
	}
	tc.stopAndCompare(t)
	s.expectRefusal(t, backup, r.repo)
}

// work accepts, queues and delivers mail, and makes a backup in the repository and in the file that it returns.
func (r *rollbackTest) work(t *testing.T) (backup string) {
	t.Helper()
	s := r.testCluster[0]
	for _, lines := range []int{10, largeLines} {
		number, message := r.ledger.newMessage(fromHeader, lines)
		s.mustAccept(offlineAddress, message)
		r.queued = append(r.queued, number)
	}
	s.CLI("mailbox", "set", groupMember, "--add-alias", "gone")
	s.CLI("mailbox", "set", groupMember, "--remove-alias", "gone")
	s.CLI("forward", "add", groupAddress, "--to", "gone@choir.example,alto@choir.example")
	s.CLI("forward", "add", groupAddress, "--to", "alto@choir.example,gone@choir.example")
	s.mustAccept(groupAddress, "Subject: rehearsal\r\n\r\ntext\r\n")
	r.queueFromCustomer(t)
	r.forwardTwice(t)
	r.bounceStoredDSN(t)
	r.changeSettings()
	r.fillQuota(t)
	r.disableAndRemove(t)
	r.split.send(t)
	r.sendEveryKind(t, s)
	if r.objects {
		harness.Until(t, "the queued mail is in the object store", func() bool {
			status, err := s.API.Objects(t.Context())
			return err == nil && status.RemoteBytes >= s.Queue("smit").Bytes
		})
	}
	backup = filepath.Join(t.TempDir(), "backup")
	s.CLI("cluster", "backup", backup)
	s.CLI("backup", "create", "--repo", r.repo)
	return backup
}

// changeSettings stores groups, a recipient policy, the forward of a removed mailbox, and a route to a former address.
func (r *rollbackTest) changeSettings() {
	s := r.testCluster[0]
	s.CLI("account", "set", "choir", "--recipients", "when-reachable")
	s.CLI("account", "set", "choir", "--address", "127.0.0.91", "--fallback-route", "127.0.0.91:1")
	s.CLI("account", "set", "choir", "--address", "127.0.0.92")
	s.CLI("forward", "add", "big@choir.example", "--to", strings.Repeat("alto@choir.example,", 10)+groupAddress)
	s.CLI("forward", "add", "solo@choir.example", "--to", "alto@choir.example", "--kind", "group")
	s.CLI("forward", "add", "tenor@choir.example", "--to", "alto@choir.example")
	s.CLI("forward", "add", "tenor@choir.example", "--to", offlineAddress, "--keep")
	s.CLI("mailbox", "add", "tenor@choir.example", "--no-password", "--new")
	s.CLI("mailbox", "remove", "tenor@choir.example")
}

// queueFromCustomer queues a message that a customer submits from their own address.
func (r *rollbackTest) queueFromCustomer(t *testing.T) {
	t.Helper()
	number, message := r.ledger.newMessage("From: anna@jansen.example\r\n", 10)
	if reply := submit(r.testCluster[0].Addr("relay.listen"), relayClient, "anna@jansen.example", offlineAddress, message); !accepted(reply) {
		t.Fatalf("the relay replied %q", reply)
	}
	r.queued = append(r.queued, number)
}

// forwardTwice sends a message through two forwards to one domain, where it has two copies.
func (r *rollbackTest) forwardTwice(t *testing.T) {
	t.Helper()
	const team, member = "team@jansen.example", "eva@elsewhere.example"
	s := r.testCluster[0]
	s.CLI("forward", "add", team, "--to", forwardAddress+","+member)
	number, message := r.ledger.newMessage(fromHeader, 10)
	s.mustAccept(team, message)
	r.ledger.expect(number, forwardAddress, remoteAddress, member)
}

// bounceStoredDSN bounces null-sender mail from a mailbox. The trash keeps it.
func (r *rollbackTest) bounceStoredDSN(t *testing.T) {
	t.Helper()
	s := r.testCluster[0]
	if reply := submit(s.SMTP(), relayClient, "", "choir@choir.example", "Subject: failure\r\n\r\ntext\r\n"); !accepted(reply) {
		t.Fatalf("the server replied %q", reply)
	}
	s.CLI("queue", "bounce", "--queue", "mailbox/choir", "--sender", "<>")
	expectContains(t, s.CLI("queue", "list", "--state", "trash", "--account", "choir"), wire.NullSender)
}

// deliverQueued delivers the mail for offlineAddress and the deferred mail.
func (r *rollbackTest) deliverQueued(t *testing.T) {
	t.Helper()
	r.split.deliverDeferred(t)
	for _, number := range r.queued {
		r.ledger.expect(number, offlineAddress)
	}
	r.queued = nil
	s := r.testCluster[0]
	s.CLI("delivery", "resume", "account/smit")
	r.ledger.waitArrived(t)
	s.WaitEmpty("smit")
	s.CLI("delivery", "suspend", "account/smit")
}

// rollbackWindowEnd returns the end of the default rollback window, and checks that the status commands show it.
func (s *server) rollbackWindowEnd(t *testing.T) time.Time {
	t.Helper()
	for _, command := range [][]string{{"status"}, {"status", "--all"}, {"cluster", "status"}} {
		harness.Until(t, fmt.Sprint(command, " shows the window"), func() bool {
			return strings.Contains(s.Try(command...).Stdout, `or until you run "bsmtpd cluster finalize"`)
		})
	}
	status, err := s.API.Status(t.Context())
	if err != nil || status.Rollback == nil || time.Until(status.Rollback.Until).Round(24*time.Hour) != 7*24*time.Hour {
		t.Fatalf("the window is %+v: %v", status.Rollback, err)
	}
	return status.Rollback.Until
}

// moveTo returns the command that moves an account to the cluster of a node.
func moveTo(to *server, login string) []string {
	tokenFile := filepath.Join(to.Data, "api-token")
	return []string{"account", "move", login, "--to", "http://" + to.Addr("api.address"), "--to-token-file", tokenFile}
}

// In the rollback window, accounts move to and from the previous release, but not to or from a finalized cluster.
func TestMovesInTheRollbackWindow(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	start := func(b build) *server { return newTestCluster(t, 1, b)[0] }
	old, upgraded, fresh := start(buildPrevious), start(buildPrevious), start(buildCurrent)
	testCluster{upgraded}.upgrade(t, upgraded, buildCurrent)
	old.CLI("account", "add", "jansen")
	upgraded.CLI("account", "add", "bakker")
	fresh.CLI("account", "add", "visser")

	old.CLI(moveTo(upgraded, "jansen")...)
	upgraded.CLI(moveTo(old, "bakker")...)
	expectContains(t, upgraded.Try(moveTo(fresh, "jansen")...).Output(), "bsmtpd cluster finalize")
	expectContains(t, fresh.Try(moveTo(upgraded, "visser")...).Output(), "bsmtpd cluster finalize")
	expectContains(t, fresh.CLI("cluster", "finalize"), "nothing to finalize")

	upgraded.Set(harness.Settings{"node.rollback_window": 0})
	testCluster{upgraded}.upgrade(t, upgraded, buildCurrent)
	testCluster{upgraded}.waitProtocol(t, machine.ProtocolVersion)
	fresh.CLI(moveTo(upgraded, "visser")...)
}
