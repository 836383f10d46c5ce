package portal

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// Fields are what a form has in it, and what is wrong with it.
type Fields struct {
	Values url.Values
	Wrong  string // all of it
	At     string // the field that it is about; empty: none that is known
}

// Of is the value of a field.
func (f Fields) Of(name string) string { return f.Values.Get(name) }

// Has reports whether a box is ticked, or one of several values chosen.
func (f Fields) Has(name, value string) bool { return slices.Contains(f.Values[name], value) }

// WrongAt is what is wrong with a field.
func (f Fields) WrongAt(name string) string {
	if f.At != name {
		return ""
	}
	return f.Wrong
}

// filled are the fields of a form that begins with values: name, value, name, value.
func filled(pairs ...string) Fields {
	f := Fields{Values: url.Values{}}
	for i := 0; i+1 < len(pairs); i += 2 {
		f.Values.Add(pairs[i], pairs[i+1])
	}
	return f
}

// given are the fields as somebody has sent them.
func (v *visit) given() Fields {
	v.r.ParseForm()
	return Fields{Values: v.r.PostForm}
}

// again shows a form once more after an error that who filled it in can mend. at are names of fields,
// each with a word by which errors about it are known: one that begins with it, or the first that has it.
func (v *visit) again(name string, p framed, f *Fields, err error, at ...string) error {
	switch mail.KindOf(err) {
	case mail.Invalid, mail.Exists, mail.Conflict, mail.NotFound, mail.Limit, mail.OverQuota:
	default:
		return err
	}
	f.Wrong = err.Error()
	for i := len(at) - 2; i >= 0; i -= 2 {
		if strings.Contains(strings.ToLower(f.Wrong), at[i+1]) {
			f.At = at[i]
		}
	}
	if field, _, ok := strings.Cut(f.Wrong, ":"); ok {
		if i := slices.Index(at, field); i >= 0 && i%2 == 0 {
			f.At = field
		}
	}
	return v.showAs(name, http.StatusUnprocessableEntity, p)
}

// surePage asks before something is done that is not undone with a click.
type surePage struct {
	Frame
	Head   string
	What   []string // what will happen
	Undo   string   // how it can be taken back; empty: it cannot
	To     string   // where the form goes
	Hidden [][2]string
	Reason string // the question for it; empty: the call takes none
	Need   bool   // no reason, no deed
	Word   string // of the button
	Danger bool
	Back   string
	Fields Fields
}

// sure shows the page, and once more if err says that something is wrong.
func (v *visit) sure(p *surePage, err error) error {
	p.Title = p.Head
	if p.Fields = v.given(); err == nil {
		return v.show("sure", p)
	}
	return v.again("sure", p, &p.Fields, err)
}

// reason is why somebody does something. Where one is needed and there is none, the error says so.
func (v *visit) reason(need bool) (string, error) {
	why := v.form("reason")
	if need && why == "" {
		return "", mail.Fail(mail.Invalid, "enter a reason for the audit log")
	}
	return why, nil
}
