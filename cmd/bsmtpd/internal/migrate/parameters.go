package migrate

import (
	"net"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/cmd/bsmtpd/internal/postfix"
)

// auditor reports the parameters, options and restrictions that the plan does not translate.
type auditor struct {
	cfg          *postfix.Config
	router       *router
	domains      []*Domain
	restrictions map[string][]restriction // by parameter
}

// reportParameters reports what main.cf and master.cf set, and the plan does not translate. Values may be secret.
func (a *auditor) reportParameters() {
	known := a.cfg.Referenced()
	for _, name := range a.cfg.Words("smtpd_restriction_classes") {
		known[name] = true
	}
	for _, name := range a.cfg.Names() {
		if c := classifyParameter(name); c.treatment != unclassified || !known[name] {
			a.reportParameter(a.cfg, name, name, c)
		}
	}
	for _, s := range a.cfg.Services() {
		role := roleOf(s)
		if role == internalListener && len(s.Names()) > 0 {
			a.cfg.Notef(s.At, "listener %s is only for programs on the old server, and is not translated", s.Name)
		} else if role == submissionListener {
			a.cfg.Notef(s.At, "listener %s is not translated; see relay.listen and relay.listen_tls", s.Name)
		}
		if role == submissionListener || role == mxListener {
			a.reportRelayPermissions(s.Config)
		}
		for _, name := range s.Names() {
			a.reportOption(s, role, name)
		}
	}
}

// reportOption reports an -o option of a service.
func (a *auditor) reportOption(s postfix.Service, role role, name string) {
	c := classifyParameter(name)
	switch {
	case c.treatment != unclassified && s.Value(name) == a.cfg.Value(name):
	case role == internalListener && name != "content_filter":
	case role != otherService && slices.Contains(restrictionLists(), name):
		list := readRestrictions(s.Config, name)
		if role == submissionListener { // it rejects clients without a login, as bsmtpd's relay does
			list = slices.DeleteFunc(list, func(r restriction) bool { return !r.isAccessTable() })
		}
		a.reportRestrictionList(name, list)
	case role == submissionListener && submissionOption.MatchString(name):
	case c.treatment == translated && name != "myhostname":
		a.cfg.Problemf(s.Position(name), name+":"+s.Name, "%s is translated only from main.cf, not as an option of service %s", name, s.Name)
	default:
		a.reportParameter(s.Config, name, name+":"+s.Name, c)
	}
}

// submissionOption matches the options with which a listener requires a login over TLS, as bsmtpd's relay does.
var submissionOption = regexp.MustCompile(`^smtpd_(reject_unlisted_recipient|tls_security_level|enforce_tls|tls_wrappermode)$`)

// decidesRelaying reports whether a parameter decides which clients may relay.
func decidesRelaying(name string) bool {
	return name == "mynetworks" || name == "mynetworks_style" || slices.Contains(restrictionLists(), name)
}

func (a *auditor) reportParameter(cfg *postfix.Config, name, problem string, c parameterClass) {
	at := cfg.Position(name)
	switch c.treatment {
	case unclassified:
		a.cfg.Notef(at, "%s is unknown, and is not translated", name)
	case advised, significant:
		value := cfg.Value(name)
		if value == "" || regexp.MustCompile(`^(?i:`+c.harmless+`)$`).MatchString(value) || strings.HasSuffix(name, "_maps") && areEmpty(cfg, name) {
			return
		}
		if advice := a.localAdvice(cfg, name); advice != "" {
			c = parameterClass{treatment: advised, advice: advice}
		}
		if name == "smtpd_sasl_auth_enable" && slices.ContainsFunc(a.domains, func(d *Domain) bool { return d.staysInDovecot }) {
			c = parameterClass{treatment: significant, advice: dovecotSenders}
		}
		if c.treatment == significant {
			a.cfg.Problemf(at, problem, "%s is not translated; %s", name, c.advice)
			return
		}
		a.cfg.Notef(at, "%s is not translated; %s", name, c.advice)
		if strings.HasSuffix(name, "_checks") {
			for _, spec := range cfg.Words(name) {
				a.reportResults(name, name, spec)
			}
		}
	}
}

// areEmpty reports whether the tables that a parameter lists are known to have no entries.
func areEmpty(cfg *postfix.Config, name string) bool {
	return !slices.ContainsFunc(cfg.Words(name), func(spec string) bool {
		results, complete := cfg.Peek(spec).Results()
		return len(results) > 0 || !complete
	})
}

// localAdvice returns the advice for a significant parameter whose value only connects Postfix to a filter or delivery
// agent on the old server, or "" for any other.
func (a *auditor) localAdvice(cfg *postfix.Config, name string) string {
	value := cfg.Value(name)
	switch {
	case name == "content_filter" && a.isLocalFilter(value), name == "smtpd_proxy_filter" && a.isLocalFilter("lmtp:"+value):
		return useFilter
	case name == "receive_override_options" && !strings.Contains(value, "no_unknown_recipient_checks") && a.hasContentFilter():
		return "aliases are applied as they were after the content filter"
	case name == "mailbox_command" && hasDeliveryAgent(strings.Fields(value)):
		return "users' filter rules, which may forward mail, are not read"
	}
	return ""
}

func (a *auditor) hasContentFilter() bool {
	return slices.ContainsFunc(a.cfg.Services(), func(s postfix.Service) bool { return s.Value("content_filter")+s.Value("smtpd_proxy_filter") != "" })
}

// role is the purpose of a service in master.cf.
type role int

const (
	otherService role = iota
	mxListener
	submissionListener // on any other port than 25
	internalListener   // on a loopback address or Unix socket, as for the output of a content filter
)

func roleOf(s postfix.Service) role {
	host, port, err := net.SplitHostPort(s.Name)
	if err != nil {
		port = s.Name
	}
	switch {
	case s.Command != "smtpd":
		return otherService
	case s.Type == "pass", s.Type == "inet" && !isLocalhost(host) && (port == "smtp" || port == "25"):
		return mxListener
	case s.Type != "inet" || isLocalhost(host):
		return internalListener
	}
	return submissionListener
}
