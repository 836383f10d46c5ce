package filtering

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// RuleStore reads and changes operator rules. cluster.Node implements it.
type RuleStore interface {
	command.Proposer
	Rulebook() rulebook.Reader
}

// RuleHandler serves operator rules.
type RuleHandler struct {
	Node       Node
	Rules      RuleStore // may be nil
	DryRunRule func(context.Context, rulebook.Spec) (rulebook.DryRunResult, error)
}

// Register adds the handler's endpoints to the API.
func (h *RuleHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "rules")
	g.WithReadScope().Handle("GET", "/rules", "list-rules", "List active operator rules, and ended rules that still have mail on hold", h.listRules)
	g.Handle("POST", "/rules", "add-rule", "Add a rule; hold and suspend rules also apply to mail that is already queued", h.addRule)
	g.Handle("POST", "/rules/trials", "try-rule", "Dry-run a rule against the last 24 hours of history and the current queues", h.dryRunRule)
	g.WithReadScope().Handle("GET", "/rules/{rule}", "get-rule", "Get a rule and its statistics", h.getRule)
	g.Handle("PATCH", "/rules/{rule}", "extend-rule", "Change a rule's expiration time", h.extendRule)
	g.Handle("DELETE", "/rules/{rule}", "remove-rule",
		"End a rule; suspended mail resumes delivery, and held mail stays on hold until released", h.removeRule)
}

// RulePath is the path parameter that identifies a rule.
type RulePath struct {
	Rule uint64 `path:"rule" doc:"rule number"`
}

var errNoRules = mail.Fail(mail.NotFound, "rules are not available on this server")

// AllRules returns the active rules and the ended rules that still hold mail. Each has its statistics and the
// number of messages that it holds in queue, or in all queues if queue is empty. Corrupt rules are omitted and
// reported in corrupt.
func (h *RuleHandler) AllRules(queue spool.QueueName) (out []wire.Rule, corrupt, err error) {
	out = []wire.Rule{}
	if h.Rules == nil {
		return out, nil, nil
	}
	reader := h.Rules.Rulebook()
	rules, corrupt, err := reader.Rules()
	held := map[rulebook.ID]int64{}
	if slices.ContainsFunc(rules, func(r rulebook.Rule) bool { return r.Spec.Action.HoldsMail() }) {
		for id := range reader.HeldMessages(queue, &err) {
			held[id]++
		}
	}
	for i := range rules {
		t, terr := reader.Stats(rules[i].ID)
		rule := h.ruleToWire(&rules[i])
		rule.Matched, rule.PutOff, rule.LastMatch, rule.Held = t.Matched, t.Deferred, t.Last.Std(), held[rules[i].ID]
		if err = cmp.Or(err, terr); !rule.Ended || rule.Held > 0 { // otherwise the leader is about to delete the rule
			out = append(out, rule)
		}
	}
	return out, corrupt, err
}

func (h *RuleHandler) ruleToWire(r *rulebook.Rule) wire.Rule {
	t, c := &r.Spec, &r.Spec.When
	return wire.Rule{ID: uint64(r.ID), Does: t.ActionText(), About: c.String(), By: r.By, Reason: r.Reason, At: r.At.Std(), Until: r.Until.Std(), Ended: !r.IsActive(h.Node.Now()),
		Action: string(t.Action), Account: c.Account, Way: string(c.Direction), Domain: c.Domain, Recipient: c.Recipient, Route: c.Route,
		Sender: c.Sender, Client: c.Client, Helo: c.Helo, Subject: c.Subject, Reply: t.Reply, Permanent: t.Permanent, Rate: t.RateText()}
}

func (h *RuleHandler) listRules(_ context.Context, in *struct {
	Queue string `query:"queue" doc:"only rules that hold or suspend mail in this queue; held then counts only this queue"`
}) (*endpoint.Response[[]wire.Rule], error) {
	rules, _, err := h.AllRules(spool.QueueName(strings.ToLower(in.Queue)))
	if in.Queue != "" {
		rules = slices.DeleteFunc(rules, func(r wire.Rule) bool { return r.Held == 0 })
	}
	return endpoint.Respond(rules), err
}

// loadRule returns a rule with its statistics, even if AllRules would omit it. It does not set Held; see countHeld.
func (h *RuleHandler) loadRule(id uint64) (wire.Rule, error) {
	if h.Rules == nil {
		return wire.Rule{}, errNoRules
	}
	reader := h.Rules.Rulebook()
	r, err := reader.Rule(rulebook.ID(id))
	t, terr := reader.Stats(r.ID)
	out := h.ruleToWire(&r)
	out.Matched, out.PutOff, out.LastMatch = t.Matched, t.Deferred, t.Last.Std()
	return out, cmp.Or(err, terr)
}

// countHeld adds the number of messages that a rule holds to r.Held. It scans at most limit messages, or all if
// limit is 0.
func (h *RuleHandler) countHeld(r *wire.Rule, limit int) (err error) {
	if !rulebook.Action(r.Action).HoldsMail() {
		return nil
	}
	for id := range h.Rules.Rulebook().ScanHeld(&rulebook.HeldScan{Limit: limit}, &err) {
		if uint64(id) == r.ID {
			r.Held++
		}
	}
	return err
}

func (h *RuleHandler) getRule(_ context.Context, in *RulePath) (*endpoint.Response[wire.Rule], error) {
	r, err := h.loadRule(in.Rule)
	if err == nil {
		err = h.countHeld(&r, 0)
	}
	return endpoint.Respond(r), err
}

// parseRule validates and normalizes a new rule. It rejects a rule that names a nonexistent account, because that
// rule would silently match nothing.
func (h *RuleHandler) parseRule(in *wire.NewRule) (t rulebook.Spec, err error) {
	if h.Rules == nil {
		return t, errNoRules
	}
	t = rulebook.Spec{Action: rulebook.Action(strings.ToLower(in.Action)), Reply: strings.TrimSpace(in.Reply), Permanent: in.Permanent,
		When: rulebook.Conditions{Account: in.Account, Direction: rulebook.Direction(in.Way), Domain: in.Domain, Recipient: in.Recipient, Route: in.Route,
			Sender: in.Sender, Client: in.Client, Helo: in.Helo, Subject: in.Subject}}
	if in.Rate != "" {
		if t.Rate, t.Period, err = rulebook.ParseRate(in.Rate); err != nil {
			return t, err
		}
	}
	if t, err = rulebook.Normalize(t, in.All); err != nil {
		return t, err
	}
	for _, login := range []mail.Login{t.When.Account, spool.QueueName(t.When.Route).Login()} {
		if login != "" && !strings.ContainsAny(string(login), "*?") {
			if _, err := endpoint.LookupAccount(h.Node.Directory(), mail.Login(strings.ToLower(string(login)))); err != nil {
				return t, err
			}
		}
	}
	_, err = rulebook.ParseLifetime(in.For)
	return t, err
}

func (h *RuleHandler) addRule(ctx context.Context, in *struct{ Body wire.NewRule }) (*endpoint.Response[wire.Rule], error) {
	terms, err := h.parseRule(&in.Body)
	if err != nil {
		return nil, err
	}
	lifetime, _ := rulebook.ParseLifetime(in.Body.For) // parseRule has validated it
	r, err := command.Propose(ctx, h.Rules, rulebook.Add{Spec: terms, By: endpoint.CallerOf(ctx).Name, Reason: strings.TrimSpace(in.Body.Reason), Lifetime: lifetime})
	return endpoint.Respond(h.ruleToWire(&r)), err
}

func (h *RuleHandler) dryRunRule(ctx context.Context, in *struct{ Body wire.NewRule }) (*endpoint.Response[wire.RuleTestResult], error) {
	terms, err := h.parseRule(&in.Body)
	if err != nil {
		return nil, err
	}
	result, err := h.DryRunRule(ctx, terms)
	out := wire.RuleTestResult{Does: terms.ActionText(), About: terms.When.String(), Since: result.Since.Std(), Looked: result.Scanned, Taken: result.Accepted, Refused: result.Rejected, PutOff: result.Deferred, Queued: result.Queued,
		Examples: []wire.RuleExample{}, Unknown: append([]string{}, result.Caveats...)}
	for _, e := range result.Examples {
		out.Examples = append(out.Examples, wire.RuleExample{QueueID: e.ID.String(), At: e.At.Std(), Account: cmp.Or(e.Mail.ToAccount, e.Mail.FromAccount),
			Sender: cmp.Or(string(e.Mail.From), wire.NullSender), Recipient: string(e.Mail.To), Queued: e.Queued})
	}
	return endpoint.Respond(out), err
}

func (h *RuleHandler) extendRule(ctx context.Context, in *struct {
	RulePath
	Body wire.RuleTTL
}) (*endpoint.Response[wire.Rule], error) {
	lifetime, err := rulebook.ParseLifetime(in.Body.For)
	if err != nil {
		return nil, err
	}
	out, err := h.loadRule(in.Rule)
	if err != nil {
		return nil, err
	}
	r, err := command.Propose(ctx, h.Rules, rulebook.Extend{ID: rulebook.ID(in.Rule), By: endpoint.CallerOf(ctx).Name, Lifetime: lifetime})
	if out.Until = r.Until.Std(); err == nil {
		_ = h.countHeld(&out, 0) // the rule was extended even if counting fails
	}
	return endpoint.Respond(out), err
}

// maxCountBeforeResume limits how many messages removeRule scans before it ends a suspend rule.
const maxCountBeforeResume = 10_000

// removeRule ends a rule. Operators use it in emergencies, so counting the held messages must neither make it fail
// nor delay it for long.
func (h *RuleHandler) removeRule(ctx context.Context, in *struct {
	RulePath
	Reason string `query:"reason" maxLength:"200" doc:"reason to record in the audit log"`
}) (*endpoint.Response[wire.Rule], error) {
	out, err := h.loadRule(in.Rule)
	if err != nil && !mail.IsUndecodable(err) {
		return nil, err
	}
	suspends := out.Action == string(rulebook.Suspend)
	if suspends { // count first, because delivery resumes as soon as the rule ends
		_ = h.countHeld(&out, maxCountBeforeResume)
	}
	r, err := command.Propose(ctx, h.Rules, rulebook.Remove{ID: rulebook.ID(in.Rule), By: endpoint.CallerOf(ctx).Name, Reason: in.Reason})
	out.ID, out.Until, out.Ended = in.Rule, r.Until.Std(), true
	if err == nil && !suspends {
		_ = h.countHeld(&out, 0)
	}
	return endpoint.Respond(out), err
}

// DescribeLeftoverHolds returns the warning and the advice for a rule that has ended but still holds mail (see
// wire.Rule.Forgotten).
func DescribeLeftoverHolds(r *wire.Rule) (finding, advice string) {
	return fmt.Sprintf("rule %d has ended but still holds %s", r.ID, endpoint.Plural(int(r.Held), "message")),
		fmt.Sprintf("bsmtpd rule release %d, or bsmtpd queue remove --rule %[1]d", r.ID)
}
