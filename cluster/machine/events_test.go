package machine

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// feedSummary returns the kind, object and state of each event in an account's feed.
func (r *replica) feedSummary(t *testing.T, login mail.Login) string {
	t.Helper()
	reader := events.Reader{R: r.db}
	f, err := reader.Feed(login)
	if err != nil {
		t.Fatal(err)
	}
	p, _ := reader.Read(f, f.Dropped, nil, events.MaxPageEvents)
	var all []string
	for _, e := range p.Events {
		all = append(all, strings.Join(strings.Fields(string(e.Kind)+" "+e.Object+" "+e.State), ":"))
	}
	return strings.Join(all, " ")
}

func TestChangesAreEventsAndRefusedCommandsAreNone(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	start := directory.Event{Kind: directory.EventStart, Login: "anna", Session: "1", Source: "radius", Address: netip.MustParseAddr("192.0.2.7")}
	stop := start
	stop.Kind = directory.EventStop
	closed := directory.PutAccounts{Items: []directory.PutAccount{{IfVersion: directory.AnyVersion, Account: directory.Account{Login: "anna", Inactive: "unpaid"}}}}
	opened := directory.PutAccount{IfVersion: directory.AnyVersion, Account: directory.Account{Login: "anna"}}
	undone := directory.PutAccounts{Items: []directory.PutAccount{opened, closed.Items[0]}}
	twice := directory.PutAccounts{Items: []directory.PutAccount{opened, opened}}
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000), accountCmd("carla", 10_000), cmd(events.SetEnabled{Login: "anna", Enabled: true}), cmd(start), cmd(start), cmd(stop),
		cmd(history.RecordRefusals{Attempts: []history.Attempt{{Login: "anna", Verdict: history.Reject}, {Login: "carla", Verdict: history.Reject}, {Login: "anna", Verdict: history.Defer}}}),
		cmd(history.RecordRefusals{Attempts: []history.Attempt{{Login: "anna", Verdict: history.Reject}, {Login: "anna"}}}),
		cmd(spool.HoldQueue{Queue: "account/anna", By: "op"}), cmd(port25.AddComplaint{Login: "anna", By: "op", Text: "spam"}),
		cmd(relay.SetStatus{Client: relay.Client{Login: "anna"}, Status: relay.Unsafe, By: "op", Reason: "spam"}), cmd(closed), cmd(closed), cmd(undone), cmd(twice)))
	want := "login logout refused deferred status:queue:held status:case:open status:server:unsafe status:account:inactive status:account:active"
	if got := r.feedSummary(t, "anna"); got != want || r.feedSummary(t, "carla") != "" {
		t.Errorf("anna has %q, want %q; carla %q", got, want, r.feedSummary(t, "carla"))
	}
}

// A member at an older protocol version would write no events, and all replicas must have the same state.
func TestNoEventsAreWrittenWhileAMemberIsOlder(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	member := membership.Member{Node: "n1", Address: "192.0.2.1:7946", Serial: "1", Key: make([]byte, 32), NotAfter: 1 << 60, Protocol: ProtocolVersion}
	setProtocol := func(protocol int) Command {
		return cmd(membership.PutMember{Node: member.Node, Key: member.Key, Address: member.Address, Protocol: protocol})
	}
	login := cmd(directory.Event{Kind: directory.EventStart, Login: "anna", Source: "cli"})
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000), cmd(membership.InitCluster{Cluster: "c", Authority: []byte("pem"), FirstMember: member}), cmd(events.SetEnabled{Login: "anna", Enabled: true}), login))
	r.apply(2, entryOf(2000, setProtocol(eventsProtocol-1), login))
	if err := r.m.Reload(r.db); err != nil { // as after a restart
		t.Fatal(err)
	}
	r.apply(3, entryOf(3000, login))
	r.apply(4, entryOf(4000, setProtocol(eventsProtocol), login, login))
	if got := r.feedSummary(t, "anna"); got != "login gap:paused login login" {
		t.Errorf("anna has %q", got)
	}
}
