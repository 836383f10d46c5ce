package staff

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// fixButton is a button that a warning on a staff page offers before its advice and command.
type fixButton struct {
	Label, Path string
	Post        bool   // submits a form instead of opening a page
	operation   string // the API operation that the button needs, if any
}

func staffLink(label, path string) fixButton { return fixButton{Label: label, Path: path} }

func actionLink(operation, label, path string) fixButton {
	return fixButton{Label: label, Path: path, operation: operation}
}

func resumeLink(scope string) fixButton {
	return actionLink("resume", "Resume delivery…", "/rules/resume?scope="+url.QueryEscape(scope))
}

var (
	rulesLink       = staffLink("View rules", "/rules#rulebook")
	suspensionsLink = staffLink("View suspensions", "/rules#paused")
	clusterLink     = staffLink("View cluster", "/cluster")
	poolLink        = staffLink("View IP pool", "/cluster/pool")
	sendersLink     = staffLink("View top senders", "/senders")
	purgeLink       = actionLink("act-on-messages", "Purge removed mail…", "/confirm?do=purge&by=message&all=1&state="+wire.StateTrash)
)

// fixFrame is the frame of a page that shows warnings. Templates call its methods to get the buttons for them.
type fixFrame struct{ web.Frame }

// permitted returns the fixes that the user's role allows.
func (f *fixFrame) permitted(fixes ...fixButton) []fixButton {
	return slices.DeleteFunc(slices.Clone(fixes), func(x fixButton) bool { return x.operation != "" && !f.Can(x.operation) })
}

func isProblem(c wire.Check) bool { return c.Verdict == wire.Warn || c.Verdict == wire.Bad }

// TopicFixes returns the buttons for a warning of the dashboard or the cluster page. The first opens its explanation.
func (f *fixFrame) TopicFixes(topic wire.Topic) []fixButton {
	explanation := staffLink("Details and help", "/warnings/"+url.PathEscape(string(cmp.Or(topic, wire.TopicOther))))
	fixes := slices.DeleteFunc(f.permitted(helpFor(topic).fixes...), func(x fixButton) bool { return x.Path == f.Path })
	return append([]fixButton{explanation}, fixes...)
}

// Describe returns the details of a finding in Found, and its advice.
func (f *fixFrame) Describe(finding wire.Finding) wire.Check {
	if finding.Name == "warning" {
		return f.SplitWarning(finding.Why)
	}
	return wire.Check{Found: finding.Why, Advice: finding.Advice}
}

// SplitWarning divides a node's warning at the clause with the first command, so that buttons fit between the
// problem and the advice.
func (f *fixFrame) SplitWarning(warning string) wire.Check {
	first := web.SplitCommands(warning)[0]
	if first.Command == "" {
		return wire.Check{Found: warning}
	}
	i := strings.LastIndex(first.Text, "; ")
	if i < 0 {
		i = strings.LastIndex(first.Text, ": ")
	}
	if i < 0 && !f.Can("act-on-messages") { // only operators are shown the advice
		return wire.Check{Found: warning}
	}
	if i < 0 {
		return wire.Check{Advice: warning}
	}
	return wire.Check{Found: warning[:i], Advice: warning[i+2:]}
}

// Fixes returns the buttons for a failed inbound check of an account.
func (p *accountPage) Fixes(c wire.Check) []fixButton {
	login := p.Account.Login
	base, queue := customerPath(login), "account/"+string(login)
	history := "/history?hours=all&way=received&account=" + url.QueryEscape(string(login))
	retry, route := fixButton{Label: "Retry now", Path: base + "/try", Post: true}, actionLink("set-account-route", "Change route…", base+"/route")
	switch c.Name {
	case "account":
		return p.permitted(actionLink("set-account", "Enable account…", base+"/change#inactive"))
	case "intake", "delivery":
		return p.permitted(staffLink("View dashboard", "/"))
	case "domains", "spf", "mirror", "recipient":
		return p.domainFixes(c.Name)
	case "quota":
		if p.IsSupport() {
			return p.permitted(staffLink("Raise quota…", base+"/quota"))
		}
		return p.permitted(actionLink("set-account", "Change quota…", base+"/change#quota"))
	case "hold":
		return p.holdFixes()
	case "rule":
		return p.permitted(rulesLink)
	case "route":
		return p.permitted(route)
	case "server", "port25":
		return p.permitted(route, retry, staffLink("View source IPs", "/cluster/sources"))
	case "last-attempt", "deferred", "kept", "interrupted", "connections", "debounce":
		return p.permitted(retry)
	case "next-attempt":
		if c.Verdict == wire.Bad { // a warning means a hold or a POP3 lock, which a retry does not override
			return p.permitted(retry)
		}
	case "queue":
		return p.permitted(staffLink("View queue", queueLink(queue)))
	case "open-relay", "complaint":
		return p.permitted(staffLink("View abuse cases", base+"/port25"))
	case "double-login":
		return p.permitted(staffLink("View sessions", base+"/port25"))
	case "forwards", "paused-forward":
		return p.permitted(staffLink("View forwarding", base+"/forwards"))
	case "refused":
		return p.permitted(staffLink("View rejected mail", history+"&state=refused"))
	case "returned":
		restore := "/confirm?do=requeue&by=message&all=1&state=" + wire.StateBounced + "&queue=" + url.QueryEscape(queue)
		return p.permitted(actionLink("act-on-messages", "Restore bounced mail…", restore), staffLink("View bounced mail", history+"&state=returned"))
	}
	return nil
}

func (p *accountPage) holdFixes() []fixButton {
	switch q, login := p.Diagnosis.Queue, p.Account.Login; {
	case q != nil && q.Hold != nil:
		return p.permitted(fixButton{Label: "Release mail", Path: customerPath(login) + "/release", Post: true, operation: "release-queue"})
	case q != nil && q.Suspended != "":
		return p.permitted(resumeLink(q.Suspended), suspensionsLink)
	case q != nil && q.HeldMessages > 0:
		return p.permitted(staffLink("View held mail", "/queues?by=message&state=hold&queue="+url.QueryEscape("account/"+string(login))))
	}
	return p.permitted(suspensionsLink)
}

// maxDomainFixes limits the domain buttons of one warning.
const maxDomainFixes = 3

// domainFixes links to the domains that failed a check, or to the list if the result does not identify them.
func (p *accountPage) domainFixes(check string) (fixes []fixButton) {
	login, domains := p.Account.Login, p.Diagnosis.Domains
	if len(domains) == 0 {
		return p.permitted(actionLink("add-domain", "Add domain…", customerPath(login)+"/domains/new"))
	}
	if check == "domains" {
		check = "mx"
	}
	for _, d := range domains {
		if len(domains) == 1 || slices.ContainsFunc(d.Checks, func(c wire.Check) bool { return c.Name == check && isProblem(c) }) {
			fixes = append(fixes, staffLink("View "+string(d.Domain), domainPath(login, d.Domain)))
		}
	}
	if len(fixes) == 0 || len(fixes) > maxDomainFixes {
		return p.permitted(staffLink("View domains", customerPath(login)+"#routes"))
	}
	return fixes
}

// OutboundFixes returns the buttons for an outbound check of an account.
func (f *fixFrame) OutboundFixes(login mail.Login, c wire.Check) []fixButton {
	if !isProblem(c) {
		return nil
	}
	base := customerPath(login)
	sent := "/history?hours=all&way=sent&account=" + url.QueryEscape(string(login))
	servers := staffLink("View servers", base+"/relay#servers")
	switch c.Name {
	case "account":
		return f.permitted(actionLink("set-account", "Enable account…", base+"/change#inactive"))
	case "delivery":
		return f.permitted(staffLink("View dashboard", "/"))
	case "case":
		return f.permitted(staffLink("View abuse cases", base+"/port25"))
	case "rule":
		return f.permitted(rulesLink)
	case "server":
		return f.permitted(servers, staffLink("View sent mail", sent))
	case "limit":
		return f.permitted(actionLink("set-account", "Change plan…", base+"/change#plan"), staffLink("View limits", base+"/relay#limits"))
	case "refused":
		return f.permitted(servers, staffLink("Login and security", base+"/access"))
	case "stranger", "sender":
		return f.permitted(actionLink("add-relay-server", "Register server…", base+"/relay#server"))
	case "queue", "message":
		return f.permitted(staffLink("View queued mail", sent+"&state=waiting"))
	}
	return nil
}

// Fixes returns the buttons for a check of a domain.
func (p *domainPage) Fixes(c wire.Check) []fixButton {
	switch {
	case !isProblem(c):
	case c.Name == "route":
		return p.permitted(actionLink("set-account-route", "Change route…", customerPath(p.Login)+"/route?domain="+url.QueryEscape(string(p.Domain.Name))))
	case c.Name == "spf" && p.SPF != nil:
		return p.permitted(staffLink("View SPF record", domainPath(p.Login, p.Domain.Name)+"#spf"))
	case c.Name == "mx":
		return p.permitted(staffLink("Check again", domainPath(p.Login, p.Domain.Name)))
	}
	return nil
}
