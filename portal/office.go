package portal

import (
	"context"
	"errors"
	"time"

	"bsmtpd/mail"
)

// officePages are those about customers and the system: who they are, what became of their mail, the
// rules, the nodes, the audit.
func (s *Server) officePages() {
	s.customersPages()
	s.accountPages()
	s.accessPages()
	s.domainPages()
	s.dnsPages()
	s.relayPages()
	s.port25Pages()
	s.historyPages()
	s.keptPages()
	s.rulesPages()
	s.rulebookPages()
	s.nodesPages()
	s.sourcesPages()
	s.livePages()
	s.auditPages()
}

// office adds a page of the provider's people.
func (s *Server) office(pattern string, p page) { s.mux.HandleFunc(pattern, s.staff(p)) }

// change adds a page with a form that changes something, and what the form does. Who may only look
// does not get to see the form.
func (s *Server) change(path string, show, do page) {
	operators := func(p page) page {
		return func(v *visit) error {
			if v.me.Role != "operator" {
				return mail.Fail(mail.Denied, nameOf(v.me.Name)+" does not have the operator role; ask an operator to make this change")
			}
			return p(v)
		}
	}
	if show != nil {
		s.office("GET "+path, operators(show))
	}
	s.office("POST "+path, operators(do))
}

// Wordless reports somebody who sees no text of mail, and so neither author nor subject.
func (f *Frame) Wordless() bool { return f.Me.Role == "helpdesk" || f.Looking }

// Operates reports somebody who may change things.
func (f *Frame) Operates() bool { return f.Me.Role == "operator" }

// all gathers the rows of a list up to a bound; more: there are others.
func all[T any](seq func(func(T, error) bool), most int) (out []T, more bool, err error) {
	for row, rerr := range seq {
		if rerr != nil {
			return out, false, rerr
		}
		if len(out) == most {
			return out, true, nil
		}
		out = append(out, row)
	}
	return out, false, nil
}

// with is the address of this page with other values in its query: name, value, name, value. Where it
// went on after a row it begins anew.
func (v *visit) with(pairs ...string) string {
	q := v.r.URL.Query()
	q.Del("after")
	for i := 0; i+1 < len(pairs); i += 2 {
		if q.Set(pairs[i], pairs[i+1]); pairs[i+1] == "" {
			q.Del(pairs[i])
		}
	}
	if len(q) == 0 {
		return v.r.URL.Path
	}
	return v.r.URL.Path + "?" + q.Encode()
}

// quietly leaves out what is not there: a part of a page is no reason to show none.
func quietly[T any](out T, err error) (T, error) {
	if mail.KindOf(err) == mail.NotFound || errors.Is(err, context.DeadlineExceeded) {
		return out, nil
	}
	return out, err
}

const searchTime = 3 * time.Second // some filters fit one row of a million

// within searches as long as a page has time for it; part: that was too short.
func within[T any](v *visit, search func(*visit) ([]T, bool, error)) (out []T, more, part bool, err error) {
	ctx, cancel := context.WithTimeout(v.ctx, searchTime)
	defer cancel()
	hasty := *v
	hasty.ctx = ctx
	out, more, err = search(&hasty)
	if ctx.Err() != nil && v.ctx.Err() == nil {
		return out, more, true, nil
	}
	return out, more, false, err
}
