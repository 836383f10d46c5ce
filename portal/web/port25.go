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
	PageURL string // where its forms go
	Fields  Fields
}

// CanResolveCase reports whether a test of an address can end a case.
func (p *Port25Page) CanResolveCase(address string) bool {
	return slices.ContainsFunc(p.Cases, func(c wire.AccessCase) bool { return c.Address == address && c.Closed.IsZero() && !c.Abused })
}

// EligibleAddresses are the addresses for which an exception can be asked.
func (p *Port25Page) EligibleAddresses() (out []string) {
	for _, s := range p.Servers {
		isActive := func(x wire.AccessException) bool {
			return x.Address == s.Address && (x.State == "asked" || x.State == "granted")
		}
		if !p.Home && !slices.ContainsFunc(p.Exceptions, isActive) {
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
func CaseNumber(req *Request) int {
	n, _ := strconv.Atoi(req.HTTP.PathValue("case"))
	return n
}

// Port25RequestForm reads the posted request for a port 25 exception.
func Port25RequestForm(req *Request) wire.PutAccessRequest {
	return wire.PutAccessRequest{Address: req.Form("address"), Ground: req.Form("ground"), Why: req.Form("why")}
}

// RelayTestForm reads the posted request for an open relay test.
func RelayTestForm(req *Request) wire.PutAccessTest {
	return wire.PutAccessTest{Address: req.Form("address"), QueueEmptied: req.Form("emptied") != ""}
}
