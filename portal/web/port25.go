package web

import (
	"slices"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Port25Page is one account's, for the provider's people and for the customer.
type Port25Page struct {
	Frame
	wire.Access
	Here   string // where its forms go
	Fields Fields
}

// Lifts reports whether a test of an address can end a case.
func (p *Port25Page) Lifts(address string) bool {
	return slices.ContainsFunc(p.Cases, func(c wire.AccessCase) bool { return c.Address == address && c.Closed.IsZero() && !c.Abused })
}

// Askable are the addresses for which an exception can be asked.
func (p *Port25Page) Askable() (out []string) {
	for _, s := range p.Servers {
		stands := func(x wire.AccessException) bool {
			return x.Address == s.Address && (x.State == "asked" || x.State == "granted")
		}
		if !p.Home && !slices.ContainsFunc(p.Exceptions, stands) {
			out = append(out, s.Address)
		}
	}
	return out
}

// CasePage is a case, for the provider's people and for the customer.
type CasePage struct {
	Frame
	wire.AccessCase
	Login  mail.Login
	Back   string
	Fields Fields
}

// CaseNumber is that of the path; one that is none finds no case.
func CaseNumber(v *Request) int {
	n, _ := strconv.Atoi(v.HTTP.PathValue("case"))
	return n
}

// Port25RequestForm reads the posted request for a port 25 exception.
func Port25RequestForm(v *Request) wire.PutAccessRequest {
	return wire.PutAccessRequest{Address: v.Form("address"), Ground: v.Form("ground"), Why: v.Form("why")}
}

// RelayTestForm reads the posted request for an open relay test.
func RelayTestForm(v *Request) wire.PutAccessTest {
	return wire.PutAccessTest{Address: v.Form("address"), QueueEmptied: v.Form("emptied") != ""}
}
