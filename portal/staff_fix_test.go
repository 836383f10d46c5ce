package portal

import (
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

var (
	fixesBlock = regexp.MustCompile(`<(?:div|p|form) class="actions fixes".*?(?:</div>|</p>|\n)`)
	fixTarget  = regexp.MustCompile(`(href|action)="([^"]*)"`)
)

// fixResponses returns API responses for every page that a fix can lead to.
func fixResponses() map[string]any {
	responses := defaultResponses()
	responses["GET /overview"], responses["GET /waiting"], responses["GET /messages"] = wire.Overview{}, wire.QueuesPage{}, []any{}
	responses["GET /queues/account/*"] = wire.QueueSummary{}
	responses["POST /messages/selections"] = wire.Selection{}
	return responses
}

// checkFixes verifies that a page offers an operator the wanted target before the command, that user text is escaped,
// and that each role can open everything it is offered.
func checkFixes(t *testing.T, fx *fixture, page, want, command string) {
	t.Helper()
	for _, fx.role = range []string{"operator", "support", "helpdesk"} {
		code, text, _ := fx.request(page, nil)
		if code != http.StatusOK || strings.Contains(text, "<script>alert") {
			t.Fatalf("%s: status %d, or unescaped text:\n%s", page, code, text)
		}
		offered := false
		for _, span := range fixesBlock.FindAllStringIndex(text, -1) {
			for _, m := range fixTarget.FindAllStringSubmatch(text[span[0]:span[1]], -1) {
				target := html.UnescapeString(m[2])
				checkTarget(t, fx, target, m[1] == "action")
				offered = offered || strings.Contains(target, want) && strings.Index(text, `<code class="copy">`+command+"<") > span[0]
			}
		}
		if !offered && fx.role == "operator" {
			t.Errorf("%s does not offer %s before the command %q", page, want, command)
		}
	}
}

func checkTarget(t *testing.T, fx *fixture, target string, post bool) {
	t.Helper()
	path, anchor, _ := strings.Cut(target, "#")
	if post {
		_, pattern := fx.server.site().Mux.Handler(httptest.NewRequest(http.MethodPost, path, nil))
		if code, _, _ := fx.request(path, url.Values{"pick": {"account/jansen"}}); pattern == "" || code == http.StatusForbidden {
			t.Errorf("%s is offered POST %s: status %d", fx.role, path, code)
		}
		return
	}
	if code, text, _ := fx.request(path, nil); code != http.StatusOK || anchor != "" && !strings.Contains(text, `id="`+anchor+`"`) {
		t.Errorf("%s is offered %s: status %d, or no such anchor", fx.role, target, code)
	}
}

const fixCommand = "bsmtpd queue retry ALL"

func failedCheck(name string) []wire.Check {
	return []wire.Check{{Name: name, Verdict: wire.Bad, Found: hostile, Advice: "to fix it: " + fixCommand + "; or: bsmtpd find " + hostile}}
}

func TestAccountWarningsOfferAFix(t *testing.T) {
	tier.LongUnderRace(t)
	const base = "/customers/jansen"
	responses := fixResponses()
	fx := newFixture(t, responses)
	for name, want := range map[string]string{
		"account": "#inactive", "intake": "/", "domains": "/b.example", "spf": "#routes", "mirror": "#routes", "recipient": "#routes", "quota": "#quota",
		"hold": "#paused", "rule": "/rules", "route": "/route", "server": "/route", "port25": "/cluster/sources", "last-attempt": "/try", "debounce": "/try",
		"next-attempt": "/try", "queue": "/queues/account/jansen", "open-relay": "/port25", "complaint": "/port25", "double-login": "/port25",
		"forwards": "/forwards", "refused": "state=refused", "returned": "do=requeue",
	} {
		responses["GET /accounts/*/explain"] = wire.Explain{Checks: failedCheck(name), Domains: []wire.DomainCheck{{Domain: "a.example"}, {Domain: "b.example", Checks: failedCheck("mx")}}}
		checkFixes(t, fx, base, want, fixCommand)
	}
	for want, q := range map[string]wire.QueueSummary{"/release": {Hold: &wire.Hold{}}, "/resume?scope=all": {Suspended: "all"}, "state=hold": {HeldMessages: 1}} {
		responses["GET /accounts/*/explain"] = wire.Explain{Checks: failedCheck("hold"), Queue: &q}
		checkFixes(t, fx, base, want, fixCommand)
	}
	responses["GET /accounts/*/explain"] = wire.Explain{Checks: failedCheck("domains")}
	checkFixes(t, fx, base, "/domains/new", fixCommand)

	responses["GET /accounts/*/explain"] = wire.Explain{}
	for name, want := range map[string]string{
		"account": "#inactive", "case": "/port25", "rule": "/rules", "server": "#servers", "limit": "#plan", "refused": "/access",
		"stranger": "#server", "sender": "#server", "queue": "state=waiting",
	} {
		responses["GET /relay/explain"] = wire.RelayExplain{Checks: failedCheck(name)}
		checkFixes(t, fx, base, want, fixCommand)
		checkFixes(t, fx, base+"/relay", want, fixCommand)
	}
	for name, want := range map[string]string{"route": "/route?domain=jansen.example", "spf": "#spf", "mx": "/jansen.example"} {
		responses["GET /domains/*/check"] = wire.DomainCheck{Checks: failedCheck(name)}
		checkFixes(t, fx, base+"/domains/jansen.example", want, fixCommand)
	}
}

func TestDashboardAndClusterWarningsOfferAFix(t *testing.T) {
	responses := fixResponses()
	fx := newFixture(t, responses)
	for topic, want := range map[wire.Topic]string{
		wire.TopicQuorum: "/cluster", wire.TopicNode: "/cluster", wire.TopicDisk: "do=purge", wire.TopicSourceIP: "/cluster/pool",
		wire.TopicRefusingServers: "why=refused", wire.TopicDeferredMessages: "older=12h", wire.TopicSuspension: "/resume?scope=all", wire.TopicRules: "/rules",
		wire.TopicSuspects: "/senders", wire.TopicServerRequests: "/senders/requests", wire.TopicNAS: "why=offline",
		wire.TopicNoDomains: "/new-customer", wire.TopicCustomerDNS: "/dns", wire.TopicWebhooks: "/webhooks", wire.TopicPort25: "/port25/accept",
	} {
		responses["GET /overview"] = wire.Overview{Checks: []wire.Finding{{Check: failedCheck("any")[0], Topic: topic, Why: hostile}}}
		checkFixes(t, fx, "/", want, fixCommand)
	}
	for want, topics := range map[string][]wire.Topic{"/warnings/ldap": {wire.TopicLDAP}, "/warnings/other": nil, "/warnings/newer": {"newer"}} {
		responses["GET /cluster"] = wire.Cluster{Members: []wire.ClusterMember{{Node: "n1", Reachable: true, DiskFree: 1, Warnings: []string{hostile + "; run: " + fixCommand}, WarningTopics: topics}}}
		checkFixes(t, fx, "/cluster", want, fixCommand)
	}
	pool := hostileValue[wire.RelayPool]()
	pool.Addresses[0].Fault = "listed"
	responses["GET /relay/pool"] = pool
	checkFixes(t, fx, "/cluster/pool", "/senders", "bsmtpd relay senders")
	checkFixes(t, fx, "/dns", "/dns/send", "bsmtpd dns send")
	checkFixes(t, fx, "/webhooks", "/webhooks/resume", "bsmtpd events --all --resume")
	if got := fx.mutations[len(fx.mutations)-1]; got != `PUT /feeds/pause {"paused":false}` {
		t.Errorf("ending the pause sent %s", got)
	}
}

func TestQueueAndMessageWarningsOfferAFix(t *testing.T) {
	const id, queue = "00000000ABC00", "account/jansen"
	responses := fixResponses()
	q, m := hostileValue[wire.QueueSummary](), hostileValue[wire.Message]()
	q.Queue, q.Account, q.Suspended = queue, "jansen", "all"
	m.Rows[0].QueueID, m.Rows[0].Queue, m.Rows[0].QueueName = id, queue, wire.StateHold
	responses["GET /queues/account/*"], responses["GET /messages/*"], responses["GET /history/"+id] = q, m, wire.History{}
	responses["GET /rules"] = []wire.Rule{{ID: 7, Held: 1, Action: "hold"}}
	fx := newFixture(t, responses)
	checkFixes(t, fx, "/queues/"+queue, "/queues/release", "bsmtpd queue release "+queue)
	checkFixes(t, fx, "/queues/"+queue, "/resume?scope=all", "bsmtpd delivery resume all")
	checkFixes(t, fx, "/queues/"+queue, "rule=7", "bsmtpd rule release 7")
	checkFixes(t, fx, "/queues/"+queue, "/route", "bsmtpd account explain jansen")
	m.Rows[0].Hold.Virus = "Eicar"
	if _, text, _ := fx.request("/messages/"+id, nil); !strings.Contains(text, "virus Eicar") || !strings.Contains(text, "queue remove "+id) {
		t.Errorf("the advice does not name the virus and its removal\n%s", text)
	}
	m.Rows[0].Hold.Virus = ""
	checkFixes(t, fx, "/messages/"+id, "do=release&id="+id, "bsmtpd queue release "+id)
}

func TestDashboardListsLoginsWithoutAnAccount(t *testing.T) {
	responses := defaultResponses()
	responses["GET /overview"] = wire.Overview{UnmatchedLogins: []wire.UnmatchedLogin{{Name: "020@dsl" + hostile, NAS: hostile, Address: "192.0.2.10"}}}
	if _, text, _ := newFixture(t, responses).request("/", nil); !strings.Contains(text, "020@dsl&lt;script") || strings.Contains(text, "<script>alert") {
		t.Error(text)
	}
}

func TestDashboardShowsTheRollbackWindow(t *testing.T) {
	for want, window := range map[string]wire.RollbackWindow{
		"2031-05-04":                  {Until: time.Date(2031, 5, 4, 12, 0, 0, 0, time.UTC)},
		"bsmtpd cluster finalize":     {},
		"finalized yet: n2&lt;script": {Obstacles: []string{"n2" + hostile}},
	} {
		responses := defaultResponses()
		responses["GET /overview"] = wire.Overview{Rollback: &window}
		if _, text, _ := newFixture(t, responses).request("/", nil); !strings.Contains(text, want) {
			t.Errorf("the dashboard lacks %q:\n%s", want, text)
		}
	}
}
