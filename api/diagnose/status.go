package diagnose

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/accounts"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/filtering"
	"bsmtpd/api/nodes"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// StatusHandler reports this node's health and totals.
type StatusHandler struct {
	Node          Node
	Cluster       nodes.Cluster
	NodeName      string // this node's name
	Version       string
	NotReady      func() []string
	Warnings      func() wire.Warnings
	Sandbox       func() *wire.Sandbox    // may be nil
	Encryption    func() *wire.Encryption // may be nil
	Setup         func() Setup            // may be nil
	Leader        func() string
	Started       time.Time
	TokenWarnings func() []string

	UnmatchedLogins UnmatchedLoginsFunc
	DeliveryStop    DeliveryStopFunc

	Rulebook *filtering.RuleHandler
	Settings *accounts.SettingsHandler
}

// Register adds the handler's endpoints to the API.
func (h *StatusHandler) Register(a huma.API) {
	endpoint.NewGroup(a, "status").WithFreshness(endpoint.BestEffort).WithReadScope().Handle("GET", "/status", "status",
		"Get the node's health and totals", h.status)
}

func (h *StatusHandler) status(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.Status], error) {
	own := slices.Concat(h.Warnings(), h.quotaWarnings(), h.rejectionWarnings(), h.spamWarnings())
	out := wire.Status{Node: h.NodeName, Version: h.Version, Started: h.Started.UTC(), Reasons: h.NotReady(), Leader: h.Leader()}
	out.Warnings = own.Texts()
	out.Ready = len(out.Reasons) == 0
	if stop := h.DeliveryStop.get(); stop != nil {
		out.Warnings = slices.Insert(out.Warnings, 0, stop.warning())
	}
	out.ProviderDomains = h.Node.Directory().ProviderDomains
	if setting := h.Node.Directory().Delimiters.Setting(); setting != "+" {
		out.RecipientDelimiter = &setting
	}
	if h.Setup != nil {
		setup := h.Setup()
		out.Smarthost, out.MaxForwards = setup.DefaultRoute.String(), setup.MaxForwards
		out.TestCopy, out.Recovery = setup.TestCopy, setup.Recovery
		out.Limits = setup.Limits
		out.Protocol = setup.Protocol
		if setup.InRollbackWindow { // its end depends on all members
			cluster, _ := h.Cluster.State(ctx) // the rest of the status is useful without it
			out.Rollback = cluster.Rollback
		}
	}
	out.UnmatchedLogins = h.UnmatchedLogins.get(ctx)
	if h.Encryption != nil {
		out.Encryption = h.Encryption()
	}
	if h.Sandbox != nil {
		out.Confinement = h.Sandbox()
	}
	if err := endpoint.LagError(ctx); err != nil {
		out.Warnings = append(out.Warnings, "this node's data may be stale: "+err.Error())
	}
	err := h.addQueueTotals(&out)
	if err != nil {
		return nil, err
	}
	for p := range h.Node.Spool().Problems(&err) {
		if !p.Rejection.IsPartial && !h.Node.Spool().IsSuspendedByImport(p.Queue, h.Node.Now()) {
			out.Refused++
		}
	}
	if err != nil {
		return nil, err
	}
	sweep, err := h.Node.Spool().LastSweep()
	if err != nil {
		return nil, err
	}
	out.Sweep = sweep.Std()
	dormant, err := h.Settings.DormantListWarnings()
	if endpoint.IgnoreCorrupt(err) != nil {
		return nil, err
	}
	out.Warnings = append(append(out.Warnings, dormant...), h.TokenWarnings()...)
	err = h.addRules(&out)
	out.WarningDetails = detailsOf(out.Warnings, own)
	return endpoint.Respond(out), err
}

// quotaWarnings names the first accounts that refuse mail. The overview has them all, so this is no warning of the node.
func (h *StatusHandler) quotaWarnings() (out wire.Warnings) {
	var names []string
	for login := range capacityOf(h.Node).Refusing(h.Node.Now(), new(error)) { // the status is useful without them
		if len(names) == maxNamesShown {
			names = append(names, "and others")
			break
		}
		names = append(names, string(login))
	}
	if len(names) > 0 {
		text := fmt.Sprintf("full accounts are refusing mail: %s; to raise a quota: bsmtpd account set LOGIN --quota SIZE", strings.Join(names, ", "))
		out.AddDetailed(wire.TopicQuota, text, wire.WarningDetail{Cause: wire.WarningOverQuota})
	}
	return out
}

// detailsOf returns a detail for each text. A text that is not one of the node's own warnings gets wire.WarningOther.
func detailsOf(texts []string, own wire.Warnings) (details []wire.WarningDetail) {
	for _, text := range texts {
		detail := wire.WarningDetail{Cause: wire.WarningOther}
		if i := slices.IndexFunc(own, func(w wire.Warning) bool { return w.Text == text }); i >= 0 {
			detail = own[i].WarningDetail
		}
		details = append(details, detail)
	}
	return details
}

// addQueueTotals adds the counts of queues, messages and suspensions to out.
func (h *StatusHandler) addQueueTotals(out *wire.Status) error {
	now := h.Node.Now()
	suspensions, err := h.Node.Spool().Suspensions()
	if err != nil {
		return err
	}
	for _, s := range suspensions {
		if !queues.IsHoldActive(&s.Hold, now) {
			continue
		}
		out.Suspensions++
		if s.Scope == spool.ScopeAll {
			stop := DeliveryStop{Cause: s.Hold.By + " has suspended them", Advice: "to resume them: bsmtpd delivery resume all"}
			out.Warnings = slices.Insert(out.Warnings, 0, stop.warning())
		}
	}
	for q := range h.Node.Spool().Queues("", &err) {
		if q.Name.IsQuarantine() { // quarantines sort last
			break
		}
		if q.Messages == 0 {
			continue
		}
		out.Queues++
		out.Messages += q.Messages
		out.Bytes += q.Bytes
		if q.Name.IsMailbox() {
			out.Mailboxes++
			out.MailboxMessages += q.Messages
			out.MailboxBytes += q.Bytes
		}
		if q.Failing {
			out.Failing++
		}
		if q.Claim != nil && q.Claim.Until > now {
			out.Active++
		}
		if q.Hold != nil {
			out.Held++
		}
		held, herr := h.countHeld(&q, suspensions, now)
		if herr != nil {
			return herr
		}
		out.HeldMessages += held
	}
	if endpoint.IsFatal(err) {
		return err
	}
	return nil
}

// addRules adds the operator rules to out. It warns about mail held by ended rules, which is not delivered until an
// operator releases it.
func (h *StatusHandler) addRules(out *wire.Status) error {
	rules, corrupt, err := h.Rulebook.AllRules("")
	if out.Rules = rules; corrupt != nil {
		out.Warnings = append(out.Warnings, corrupt.Error())
	}
	for i := range rules {
		if rules[i].HasLeftoverHolds() {
			finding, advice := filtering.DescribeLeftoverHolds(&rules[i])
			out.Warnings = append(out.Warnings, finding+": "+advice)
		}
	}
	return err
}

// countHeld counts the messages of a queue that the message list would show as held.
func (h *StatusHandler) countHeld(q *spool.Queue, suspensions queues.Suspensions, now mail.Time) (int64, error) {
	switch {
	case !q.Name.IsPushed():
		return 0, nil
	case queues.IsHoldActive(q.Hold, now) || suspensions.ActiveFor(q.Name, now) != nil:
		return q.Messages, nil
	case q.Held == 0:
		return 0, nil
	}
	// q.Held may still include expired holds, so count the messages.
	var err error
	held := int64(0)
	for a := range queues.AgesByQueue(queues.Arrivals(h.Node.Spool(), q.Name, true, false, &err), now) {
		held = a.Held
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return held, err
}
