package web

import (
	"slices"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Port25Page is the template data of an account's port 25 page, for both staff and the customer.
type Port25Page struct {
	Frame
	wire.Port25Status
	PageURL string // base URL of the page's forms
	Fields  Fields
}

// CanResolveCase reports whether an open relay test of address could close a case.
func (p *Port25Page) CanResolveCase(address string) bool {
	return slices.ContainsFunc(p.Cases, func(c wire.Port25Case) bool { return c.Address == address && c.Closed.IsZero() && !c.Abused })
}

// EligibleAddresses returns the IP addresses for which a port 25 exception can be requested.
func (p *Port25Page) EligibleAddresses() (out []string) {
	for _, s := range p.Servers {
		isActive := func(x wire.Port25Exception) bool {
			return x.Address == s.Address && (x.State == "asked" || x.State == "granted")
		}
		if !p.Home && !slices.ContainsFunc(p.Exceptions, isActive) {
			out = append(out, s.Address)
		}
	}
	return out
}

// CasePage is the template data of an abuse case, for both staff and the customer.
type CasePage struct {
	Frame
	wire.Port25Case
	Login  mail.Login
	Back   string
	Fields Fields
}

// CaseNumber returns the case number in the URL path. For a malformed number it returns 0, which matches no case.
func CaseNumber(req *Request) int {
	n, _ := strconv.Atoi(req.HTTP.PathValue("case"))
	return n
}

// Port25RequestForm reads the posted request for a port 25 exception.
func Port25RequestForm(req *Request) wire.PutPort25Request {
	return wire.PutPort25Request{Address: req.Form("address"), Ground: req.Form("ground"), Why: req.Form("why")}
}

// Port25AnswerForm reads the posted answer to a request for more information.
func Port25AnswerForm(req *Request) wire.PutPort25Answer {
	return wire.PutPort25Answer{Address: req.Form("address"), Text: req.Form("answer")}
}

// RelayTestForm reads the posted request for an open relay test.
func RelayTestForm(req *Request) wire.PutRelayTest {
	return wire.PutRelayTest{Address: req.Form("address"), QueueEmptied: req.Form("emptied") != ""}
}
