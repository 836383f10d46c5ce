// Package finding holds the results of diagnostic checks, and the catalog that words them.
//
// A check returns a code with its arguments. staff.txt words each code for staff, and en.txt and nl.txt word it for
// customers. In each file, CODE is the finding and CODE.do is the advice. A code that a file lacks has the text of its
// parent, so a file lists only the cases that matter to its readers.
package finding

import (
	_ "embed"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail/fault"
)

var (
	//go:embed staff.txt
	staffTexts string
	//go:embed en.txt
	englishTexts string
	//go:embed nl.txt
	dutchTexts string

	staff     = i18n.Parse(staffTexts)
	customers = map[string]i18n.Catalog{"en": i18n.Parse(englishTexts), "nl": i18n.Parse(dutchTexts)}
)

// Finding is the result of a check.
type Finding struct {
	i18n.Text        // the code and its arguments
	Name      string // see wire.Check
	Verdict   wire.Verdict
	Cause     fault.Cause // why a route cannot be resolved
	FailureID int         // see wire.Check

	// Quote returns the text that customers see below the finding, such as a server's reply. It may be nil.
	Quote   func(locale string) string
	failure wire.Failure
}

// New returns a finding. The first element of code is the name of the check, after "out-" for outbound mail.
func New(v wire.Verdict, code string, args ...any) Finding {
	name, _, _ := strings.Cut(strings.TrimPrefix(code, "out-"), "/")
	return Finding{Text: i18n.T(code, args...), Name: name, Verdict: v}
}

// OK returns the finding of a check that has passed.
func OK(code string, args ...any) Finding { return New(wire.OK, code, args...) }

// Warn returns a finding that may need attention.
func Warn(code string, args ...any) Finding { return New(wire.Warn, code, args...) }

// Bad returns a finding that stops mail.
func Bad(code string, args ...any) Finding { return New(wire.Bad, code, args...) }

// Skipped returns the finding of a check that was not made.
func Skipped(code string, args ...any) Finding { return New(wire.Skipped, code, args...) }

// IsProblem reports whether the verdict is Warn or Bad.
func (f Finding) IsProblem() bool { return f.Verdict == wire.Warn || f.Verdict == wire.Bad }

// Case returns the finding with the code CODE/name, and with further arguments, which take precedence.
func (f Finding) Case(name string, args ...any) Finding {
	f.Text = i18n.T(f.Key+"/"+name, slices.Concat(args, f.Args)...)
	return f
}

// Wrap returns the finding with the code wrap/name, whose texts include those of f as {finding} and {advice}.
func (f Finding) Wrap(name string, args ...any) Finding {
	f.Text = i18n.T("wrap/"+name, append(args, "finding", f.Text, "advice", i18n.T(f.Key+".do", f.Args...))...)
	return f
}

// Quoting returns the finding with a quote that is the same in every language.
func (f Finding) Quoting(text string) Finding {
	f.Quote = func(string) string { return text }
	return f
}

// QuotingResult returns the finding with the result of a connection or a delivery attempt as its quote.
func (f Finding) QuotingResult(text string, failure wire.Failure) Finding {
	f.Quote = func(locale string) string { return i18n.Diagnostic(locale, text, string(failure)) }
	f.failure = failure
	return f
}

// Worst returns the first finding with the most severe verdict. Without findings, its verdict is Skipped.
func Worst(findings []Finding) Finding {
	worst := Finding{Verdict: wire.Skipped}
	for _, f := range findings {
		if wire.Worse(worst.Verdict, f.Verdict) != worst.Verdict {
			worst = f
		}
	}
	return worst
}

// ForStaff words a text of staff.txt.
func ForStaff(t i18n.Text) string { return staff.Render(t) }

// Renderer words findings. The zero Renderer words them for staff only.
type Renderer struct {
	Locale string // the customer's language, or ""
	Args   []any  // arguments that every text may use
}

// ForCustomer returns a text in the customer's language, or "" if there is no locale.
func (r Renderer) ForCustomer(t i18n.Text) string {
	return r.render(customers[r.Locale], t.Key, t.Args)
}

func (r Renderer) render(c i18n.Catalog, key string, args []any) string {
	return c.Render(i18n.T(key, slices.Concat(args, r.Args)...))
}

// Check words a finding.
func (r Renderer) Check(f Finding) wire.Check {
	c := wire.Check{Name: f.Name, Verdict: f.Verdict, FailureID: f.FailureID}
	c.Found = r.render(staff, f.Key, f.Args)
	c.Advice = r.render(staff, f.Key+".do", f.Args)
	if r.Locale == "" {
		return c
	}
	c.Says = r.ForCustomer(f.Text)
	c.Do = r.ForCustomer(i18n.T(f.Key+".do", f.Args...))
	if f.Quote != nil {
		c.Said = f.Quote(r.Locale)
		c.Failure = f.failure
	}
	return c
}

// Checks words each finding.
func (r Renderer) Checks(findings []Finding) (out []wire.Check) {
	for _, f := range findings {
		out = append(out, r.Check(f))
	}
	return out
}

// Conclude returns the worst verdict, and a summary for staff and for the customer. The summary is that of the first
// finding with this verdict, or that of the code healthy if it is no problem.
func (r Renderer) Conclude(findings []Finding, healthy string) (v wire.Verdict, summary, says string) {
	worst := Worst(findings)
	if !worst.IsProblem() {
		worst = New(worst.Verdict, healthy)
	}
	c := r.Check(worst)
	return c.Verdict, strings.TrimSuffix(c.Found+"; "+c.Advice, "; "), c.Says
}
