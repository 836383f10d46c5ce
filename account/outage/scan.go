package outage

import (
	"net/netip"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

const (
	// massFailure is the number of accounts without any response from which the provider's network is suspected. Its
	// resolver is suspected if that many fail in DNS.
	massFailure = 10

	maxRemembered = 1500 // times in each list of Scanner.deliveries; a day of polls
)

// Scanner finds the reports that are due. It is not safe for concurrent use.
type Scanner struct {
	r Reader

	// deliveries holds the latest delivery that each earlier scan has seen, with the keys of networkEvidence.deliveries. A
	// queue records only its last one, which on a busy queue always follows another account's last failed attempt.
	deliveries map[bool][]mail.Time
}

// NewScanner returns a Scanner for the state of r.
func NewScanner(r Reader) *Scanner { return &Scanner{r: r, deliveries: map[bool][]mail.Time{}} }

// silentAccounts counts the accounts that give no response.
type silentAccounts struct {
	all   int
	inDNS int
}

// DueReports is the result of Scanner.Due.
type DueReports struct {
	Findings []Finding
	Withheld int // outages that may be the provider's
}

// Due returns at most limit reports that are due. It reads only the accounts that have mail waiting or an open outage,
// except while it rules out a mass failure. It skips accounts with damaged records.
func (s *Scanner) Due(env Env, limit int) (due DueReports, err error) {
	r := s.r
	open, err := outages.List(r.r)
	if err != nil {
		return due, err
	}
	down, silent, err := r.downAccounts(&env)
	if err != nil {
		return due, err
	}
	for _, o := range open {
		down = append(down, o.Login)
	}
	slices.Sort(down)
	evidence := networkEvidence{r: r, earlier: s.deliveries, suspectsDNS: silent.inDNS >= massFailure}
	for _, login := range slices.Compact(down) {
		f, err := r.Check(login, env)
		if mail.IgnoreUndecodable(err) != nil {
			return due, err
		}
		if err != nil || f.Change == None {
			continue
		}
		isCertain := true
		if f.Change == Began && silent.all >= massFailure {
			if isCertain, err = evidence.confirms(f.Routes); err != nil {
				return due, err
			}
		}
		if !isCertain {
			due.Withheld++
		} else if due.Findings = append(due.Findings, f); len(due.Findings) == limit {
			break
		}
	}
	return due, nil
}

// downAccounts returns the accounts with mail for a route that is down, and how many of them give no response.
func (r Reader) downAccounts(env *Env) (down []mail.Login, silent silentAccounts, err error) {
	var scanErr error
	for name := range r.spool.ScheduledQueues(&scanErr) {
		if !name.IsAccount() {
			continue
		}
		q, _, err := r.spool.Queue(name)
		if mail.IgnoreUndecodable(err) != nil {
			return nil, silent, err
		}
		routes, err := r.spool.RouteStates(&q)
		if err != nil {
			return nil, silent, err
		}
		routes = slices.DeleteFunc(routes, func(route spool.RouteState) bool { return !route.Downtime.IsCurrent(&env.Spool, env.Now) })
		if len(routes) > 0 {
			down = append(down, name.Login())
		}
		if slices.ContainsFunc(routes, isSilent) {
			silent.all++
		}
		if slices.ContainsFunc(routes, failsInDNS) {
			silent.inDNS++
		}
	}
	return down, silent, scanErr
}

// isSilent reports whether the route fails as it would if the provider's network, access servers or resolver were down.
// A firewall can refuse a connection in the server's place.
func isSilent(route spool.RouteState) bool {
	cause := route.Fault().Cause
	return cause.IsDialFailure() || cause == fault.NoSession || failsInDNS(route)
}

func failsInDNS(route spool.RouteState) bool {
	cause := route.Fault().Cause
	return cause == fault.DNS || cause == fault.NoName
}

// networkEvidence shows from the last delivery to each customer when the provider's side has worked. It reads the
// queues on first use.
type networkEvidence struct {
	r           Reader
	suspectsDNS bool
	deliveries  map[bool][]mail.Time // sorted; the key is whether they are limited to routes with a host name
	earlier     map[bool][]mail.Time // Scanner.deliveries
}

// confirms reports whether one of the routes has responded, or other customers have received mail while it was down.
func (e *networkEvidence) confirms(routes []spool.RouteState) (bool, error) {
	for _, route := range routes {
		if !isSilent(route) {
			return true, nil
		}
		times, err := e.load(e.suspectsDNS && failsInDNS(route))
		if err != nil {
			return false, err
		}
		// The older half is ignored, because deliveries that were in progress can outlast the start of a fault.
		d := route.Downtime
		i, _ := slices.BinarySearch(times, d.Since.Add(d.LastFailure.Sub(d.Since)/2))
		if i < len(times) && times[i] <= d.LastFailure {
			return true, nil
		}
	}
	return false, nil
}

func (e *networkEvidence) load(needsDNS bool) (times []mail.Time, err error) {
	if times, ok := e.deliveries[needsDNS]; ok {
		return times, nil
	}
	for q := range e.r.spool.Queues("", &err) {
		if !q.Name.IsAccount() || q.LastSuccess == 0 {
			continue
		}
		if !needsDNS || e.usesDNS(q.Name.Login()) {
			times = append(times, q.LastSuccess)
		}
	}
	if len(times) > 0 {
		earlier := append(e.earlier[needsDNS], slices.Max(times))
		e.earlier[needsDNS] = earlier[max(0, len(earlier)-maxRemembered):]
	}
	times = append(times, e.earlier[needsDNS]...)
	slices.Sort(times)
	if e.deliveries == nil {
		e.deliveries = map[bool][]mail.Time{}
	}
	e.deliveries[needsDNS] = times
	return times, mail.IgnoreUndecodable(err)
}

// usesDNS reports whether all routes of an account have a host name. An unreadable account is no evidence.
func (e *networkEvidence) usesDNS(login mail.Login) bool {
	a, err := e.r.dir.Account(login)
	if err != nil || a == nil {
		return false
	}
	servers, err := Servers(e.r.dir, a)
	return err == nil && !slices.ContainsFunc(servers, func(s Server) bool {
		_, err := netip.ParseAddr(s.Route.Host)
		return err == nil
	})
}
