package sender

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

// signalTest returns the share of a signal's points that a message gets, from 0 to 1, and the name or address that
// the signal is about. A name from the message's header is marked as content.
type signalTest func(*Facts) (weight float64, detail string)

// maxFaultPoints limits the sum of the faults. A message is tagged at 5 points, and the content of ordinary mail scores
// up to 2, so a badly configured sender does not get such mail tagged.
const maxFaultPoints = 2.9

// signal is one thing that can be known about a sender. Its name is stored in the history, and the portal translates it.
type signal struct {
	name   string
	points float64
	test   signalTest
}

// credits lists the signals for passed authentication. They are worth only -1 in total, because spammers authenticate
// too.
var credits = []signal{
	{"SPF pass", -0.2, spfPass},
	{"DKIM pass", -0.3, dkimPass},
	{"DMARC pass", -0.5, dmarcPass},
}

// faults lists the signals that legitimate senders also show, often several at once: web forms, small servers,
// forwarders and the customer's sister companies.
var faults = []signal{
	{"SPF fail", 1.5, spfResult(msgauth.Fail)},
	{"SPF softfail", 0.8, spfResult(msgauth.SoftFail)},
	{"DKIM fail", 0.3, dkimFail},
	{"DMARC fail", 0.5, dmarcFail},
	{"no SPF or DKIM", 0.5, unauthenticated},

	{"no reverse DNS", 0.8, reverseStatus(ReverseMissing)},
	{"unconfirmed reverse DNS", 0.5, reverseStatus(ReverseUnconfirmed)},
	{"generic reverse DNS", 0.5, genericReverse},
	{"invalid HELO", 0.7, invalidHelo},
	{"forged HELO", 1.5, forgedHelo},

	{"nonexistent domain", 2, domainStatus(DomainMissing)},
	{"null MX", 1.5, domainStatus(DomainNullMX)},
	{"no mail server", 1, domainStatus(DomainNoServer)},

	{"same name in another TLD", 0.8, likeness(OtherSuffix)},
}

// identities lists the signals about who the author is. Only a confusable domain can tag ordinary mail by itself.
var identities = []signal{
	{"confusable domain", 5, likeness(Confusable)},
	{"similar domain", 2.5, likeness(Similar)},
	{"bad reputation", 2.8, reputation(1)},
	{"good reputation", -2, reputation(-1)},
	{"known correspondent", -20, correspondent},
}

// when returns the result of a signal that applies either fully or not at all.
func when[S ~string](applies bool, detail S) (float64, string) {
	if !applies {
		return 0, ""
	}
	return 1, string(detail)
}

func spfPass(f *Facts) (float64, string) {
	return when(f.Auth.SPF.Result == msgauth.Pass && f.earnsCredit(), f.Auth.SPF.Domain)
}

func dkimPass(f *Facts) (float64, string) {
	return when(f.author().DKIM && f.earnsCredit(), mail.MarkContent(f.Author.Domain()))
}

func dmarcPass(f *Facts) (float64, string) {
	return when(f.author().Result == msgauth.Pass && f.earnsCredit(), mail.MarkContent(f.Author.Domain()))
}

func spfResult(r msgauth.Result) signalTest {
	return func(f *Facts) (float64, string) {
		return when(f.Auth.SPF.Result == r && f.failuresCount(), f.Auth.SPF.Domain)
	}
}

// dkimFail applies to a broken signature, unless dmarcFail already counts it.
func dkimFail(f *Facts) (float64, string) {
	signer := f.signer(msgauth.Fail)
	return when(signer != "" && f.signer(msgauth.Pass) == "" && f.author().Result != msgauth.Fail && f.failuresCount(), mail.MarkContent(signer))
}

func dmarcFail(f *Facts) (float64, string) {
	return when(f.author().Result == msgauth.Fail && f.failuresCount(), mail.MarkContent(f.Author.Domain()))
}

// unauthenticated applies if the sender uses neither method, unless another signal already says more.
func unauthenticated(f *Facts) (float64, string) {
	spf := f.Auth.SPF.Result
	noSPF := spf == msgauth.None || spf == msgauth.Neutral || spf == msgauth.PermError
	d, _ := f.worstDomain()
	return when(noSPF && len(f.Auth.DKIM) == 0 && f.author().Result == msgauth.None && d.Status <= DomainOK && f.failuresCount(), "")
}

func reverseStatus(status ReverseStatus) signalTest {
	return func(f *Facts) (float64, string) {
		if !f.hasReverse(status) {
			return 0, ""
		}
		return 1, f.Client.String()
	}
}

// genericReverse applies to a name that an access provider generated from the address, as for a home connection.
// Bulk mail services number their hosts in the same way, but they authenticate.
func genericReverse(f *Facts) (float64, string) {
	if !f.Client.Is4() || f.Reverse.Status != ReverseConfirmed || f.mayPassSPF() || !f.failuresCount() {
		return 0, ""
	}
	var numbers []int
	for _, digits := range strings.FieldsFunc(f.Reverse.Name, func(r rune) bool { return r < '0' || r > '9' }) {
		if n, err := strconv.Atoi(digits); err == nil {
			numbers = append(numbers, n)
		}
	}
	octets := f.Client.As4()
	return when(!slices.ContainsFunc(octets[:], func(b byte) bool { return !slices.Contains(numbers, int(b)) }), f.Reverse.Name)
}

// invalidHelo applies unless the name is a fully qualified domain or the client's address literal (RFC 5321 section
// 4.1.4).
func invalidHelo(f *Facts) (float64, string) {
	if !f.Client.IsValid() || f.Helo == "" || f.HeloForged {
		return 0, ""
	}
	name := strings.ToLower(strings.TrimSuffix(f.Helo, "."))
	addr, err := netip.ParseAddr(strings.TrimPrefix(strings.Trim(name, "[]"), "ipv6:"))
	if err == nil {
		return when(name[0] != '[' || addr.Unmap() != f.Client, f.Helo)
	}
	return when(!strings.Contains(name, ".") || name == "localhost.localdomain", f.Helo)
}

// forgedHelo applies only to an unauthenticated client, because a customer's web server may use the customer's domain
// as its name.
func forgedHelo(f *Facts) (float64, string) {
	return when(f.Client.IsValid() && f.HeloForged && !f.mayBeAuthentic() && !f.mayPassSPF(), f.Helo)
}

func domainStatus(status DomainStatus) signalTest {
	return func(f *Facts) (float64, string) {
		if d, weight := f.worstDomain(); d.Status == status {
			return weight, mail.MarkContent(d.Name)
		}
		return 0, ""
	}
}

func likeness(l Likeness) signalTest {
	return func(f *Facts) (float64, string) {
		if f.Lookalike.Likeness != l {
			return 0, ""
		}
		return 1, mail.MarkContent(f.Lookalike.Domain + " ~ " + f.Lookalike.Own)
	}
}

func reputation(sign float64) signalTest {
	return func(f *Facts) (float64, string) {
		if !f.Authenticated || sign*f.Reputation <= 0 {
			return 0, ""
		}
		return min(sign*f.Reputation, 1), mail.MarkContent(Organization(f.Author.Domain()))
	}
}

func correspondent(f *Facts) (float64, string) {
	return when(f.Authenticated && f.Correspondent, mail.MarkContent(f.Author))
}
