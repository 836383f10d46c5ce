package diagnose

import (
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/capacity"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// One of three nodes has stricter filter defaults than the others.
func TestDifferingSettingIsReported(t *testing.T) {
	member := func(node, defaults string) wire.ClusterMember {
		return wire.ClusterMember{Node: node, Rules: map[string]string{"filter.defaults": defaults, "smtpd.postmaster": ""}}
	}
	checker := healthChecker{system: &systemStats{}}
	checker.system.cluster.Members = []wire.ClusterMember{member("n1", ""), member("n2", "spam=reject"), member("n3", ""), {Node: "old"}}
	checker.checkSettings()
	if len(checker.findings) != 1 || checker.findings[0].Found != "filter.defaults differs between nodes" || checker.findings[0].Why != "n1, n3: not set; n2: spam=reject" {
		t.Errorf("%+v", checker.findings)
	}
	checker.findings, checker.system.cluster.Members = nil, checker.system.cluster.Members[2:]
	if checker.checkSettings(); len(checker.findings) != 1 || checker.findings[0].Verdict != wire.OK {
		t.Errorf("nodes that are alike: %+v", checker.findings)
	}
	checker.findings, checker.system.cluster.Members = nil, []wire.ClusterMember{member("old", ""), member("new", "spam=reject")}
	checker.system.cluster.Members[1].Speaks++
	if checker.checkSettings(); len(checker.findings) != 0 {
		t.Errorf("nodes of different releases: %+v", checker.findings)
	}
}

func TestSilentNASIsReported(t *testing.T) {
	now := mail.At(time.Now())
	for _, c := range []struct {
		started int
		quiet   time.Duration
		silent  bool
	}{{210, 30 * time.Minute, false}, {210, 3 * time.Hour, true}, {25, 3 * time.Hour, false}, {5, 10 * time.Hour, false}, {210, 30 * time.Hour, false}} {
		nas := nasStats{lastSeen: now.Add(-c.quiet), started: c.started}
		if _, silent := nas.silence(now); silent != c.silent {
			t.Errorf("%d logins a day and none for %s: %v", c.started, c.quiet, silent)
		}
	}
}

// An operator usually checks only one node, so its overview must include the warnings of the others. A warning
// shared by several nodes is reported once.
func TestOtherNodesWarningsAreReported(t *testing.T) {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 4 << 20, MemTableBytes: 4 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	h := &OverviewHandler{Node: emptyNode{store: store}, NodeName: "n1"}
	member := func(node string, detail wire.WarningDetail, warnings ...string) wire.ClusterMember {
		return wire.ClusterMember{Node: node, Reachable: true, Ready: true, DiskFree: 900 << 20,
			Warnings: warnings, WarningDetails: []wire.WarningDetail{detail}}
	}
	checker := healthChecker{h: h, queues: &queueStats{}, system: &systemStats{}, nodesByWarning: map[string][]string{}}
	const typo, expired = "the configuration has mistakes, and a restart would fail", "the certificate has ended"
	checker.system.cluster = wire.Cluster{Leader: "n2", Members: []wire.ClusterMember{
		member("n2", wire.WarningDetail{Cause: wire.WarningOther}, typo, expired),
		member("n3", wire.WarningDetail{Cause: wire.WarningClockSkew}, "1h ahead", expired),
		member("n4", wire.WarningDetail{Cause: wire.WarningLowSpace, Reason: "900MiB free"}, "low space"),
		{Node: "n5", Reachable: true, DiskFree: -1, CatchUp: &wire.CatchUp{Phase: "bodies"}},
		{Node: "n6", Reachable: true, DiskFree: -1, CatchUp: &wire.CatchUp{Phase: "bodies", Cause: "disk_space"}}}}
	checker.run()
	var problems []string
	for _, f := range checker.findings {
		if f.Verdict != wire.OK {
			problems = append(problems, string(f.Verdict)+" "+f.Found)
		}
	}
	got := strings.Join(problems, "; ")
	want := "warn Low disk space on n2: 900MiB free; warn Low disk space on n3: 900MiB free; bad n4 is deferring new mail: disk nearly full; " +
		"warn n5 is catching up; bad n6 cannot catch up; warn Warning on n2; warn Warning on n2, n3"
	if got != want {
		t.Errorf("got:  %s\nwant: %s", got, want)
	}
}

// emptyNode has default settings and no records.
type emptyNode struct {
	Node
	store *kv.Store
}

func (n emptyNode) Relay() relay.Reader { return relay.Reader{R: n.store} }

func (emptyNode) CommonProtocol() (int, error) { return capacity.Version, nil }

func (n emptyNode) Quota() quota.Reader { return quota.Reader{R: n.store} }

func (emptyNode) Settings() (spool.Settings, directory.Limits) {
	return spool.DefaultSettings(), directory.Limits{}
}

func TestAnOldMemberIsAProblemWithAdvice(t *testing.T) {
	detail := wire.WarningDetail{Cause: wire.WarningOldMembers, Reason: "n3 (version 13)", Advice: "upgrade each of them"}
	checker := healthChecker{warnings: wire.Warnings{{Text: "old", WarningDetail: detail}}, nodesByWarning: map[string][]string{"old": {"n1", "n2"}}}
	checker.reportWarnings()
	if f := checker.findings[0]; f.Verdict != wire.Bad || !strings.Contains(f.Found, "n1, n2") || !strings.HasSuffix(f.Why, "n3 (version 13)") || !strings.Contains(f.Advice, "upgrade each") {
		t.Errorf("%+v", f)
	}
}

func TestFindingsFollowTheCauseOfAWarning(t *testing.T) {
	var warnings wire.Warnings
	warnings.Add(wire.TopicConfig, wire.LowSpaceWarning+"smtpd.tls_cert expired on Monday")
	warnings.AddDetailed(wire.TopicTLS, "reworded 1", wire.WarningDetail{Cause: wire.WarningCertExpired})
	warnings.AddDetailed(wire.TopicClock, "reworded 2", wire.WarningDetail{Cause: wire.WarningClockSkew})
	warnings.AddDetailed(wire.TopicDegraded, "reworded 3", wire.WarningDetail{Cause: wire.WarningDegraded, Node: "n3"})
	c := healthChecker{nodesByWarning: map[string][]string{}}
	c.collectWarnings(&wire.ClusterMember{Node: "n2", Warnings: warnings.Texts(), WarningDetails: warnings.Details()})
	c.reportWarnings()
	var found []string
	for _, f := range c.findings {
		found = append(found, f.Found)
	}
	if got := strings.Join(found, "; "); got != "Warning on n2; A TLS certificate has expired on n2; n3 is degraded" {
		t.Error(got)
	}
}
