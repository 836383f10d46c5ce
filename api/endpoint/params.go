package endpoint

import (
	"cmp"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/relay"
	"bsmtpd/filter/lists"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// Response is a handler result that consists only of a body.
type Response[T any] struct{ Body T }

// Respond returns a Response with the given body.
func Respond[T any](body T) *Response[T] { return &Response[T]{body} }

// LoginPath is the path parameter that identifies an account.
type LoginPath struct {
	Login mail.Login `path:"login" doc:"account login"`
}

// Resolve implements huma.Resolver. It validates and normalizes the login before the handler runs, as ByLogin does.
// An input type with its own Resolve method must call this one.
func (p *LoginPath) Resolve(huma.Context) []error { return resolve(&p.Login, ParseLogin) }

// resolve replaces a path parameter by its parsed form. The client receives an error as if the handler had returned it.
func resolve[T ~string](param *T, parse func(string) (T, error)) []error {
	parsed, err := parse(string(*param))
	if err != nil {
		return []error{&problemError{*ProblemOf(err)}}
	}
	*param = parsed
	return nil
}

// Page holds the pagination parameters of a list endpoint.
type Page struct {
	After string `query:"after" doc:"cursor: continue after this item"`
	Limit int    `query:"limit" minimum:"0" doc:"maximum number of results; 0 for no limit"`
}

// ParseLogin parses a login from a path or query. Errors are mail.Invalid.
func ParseLogin(s string) (mail.Login, error) {
	login, err := mail.ParseLogin(s)
	if err != nil {
		return "", Invalid(err)
	}
	return login, nil
}

// ExtractAddress returns the bare address from text that a user may have copied from a message header. For example,
// it returns info@example.net for "Info" <info@example.net>.
func ExtractAddress(s string) string {
	s = strings.TrimSpace(idn.StripInvisible(s))
	if i := strings.LastIndexByte(s, '<'); i >= 0 && strings.HasSuffix(s, ">") && len(s) > i+2 {
		return strings.TrimSpace(s[i+1 : len(s)-1])
	}
	return s
}

// ParseDomain parses a domain name, converting an internationalized name to ASCII. Errors are mail.Invalid.
func ParseDomain(s string) (mail.Domain, error) {
	name, err := mail.ParseDomain(idn.ToASCII(s))
	if err != nil {
		return "", Invalid(err)
	}
	return name, nil
}

// DomainPath is the path parameter that identifies a domain.
type DomainPath struct {
	Domain mail.Domain `path:"domain"`
}

// Resolve implements huma.Resolver. It validates and normalizes the domain before the handler runs, as ByDomain does.
func (p *DomainPath) Resolve(huma.Context) []error { return resolve(&p.Domain, ParseDomain) }

// ParseListPattern parses the pattern of an allowlist or blocklist entry. It accepts internationalized domains in
// Unicode form.
func ParseListPattern(text string) (lists.Pattern, error) {
	pattern, err := lists.ParsePattern(idn.AddressToASCII(ExtractAddress(text)))
	if err != nil {
		return "", Invalid(err)
	}
	return pattern, nil
}

// IDPath is the path parameter that identifies a message.
type IDPath struct {
	ID string `path:"id" doc:"queue ID"`
}

// ServerPath holds the path parameters that identify a sending server of an account.
type ServerPath struct {
	LoginPath
	Server string `path:"server" doc:"the server's IP address, or the name of a sending account"`
}

// PasswordServer is the server name that denotes the account itself, when it sends with its own password.
const PasswordServer = "-"

// SenderName returns a client in the form LOGIN/SERVER, by which a selection names it.
func SenderName(c relay.Client) string {
	return string(c.Login) + "/" + cmp.Or(c.Server, PasswordServer)
}

// Client returns the relay client that the path identifies.
func (p *ServerPath) Client() (relay.Client, error) {
	if p.Server == PasswordServer {
		return relay.Client{Login: p.Login}, nil
	}
	server, err := relay.ParseServerName(p.Server)
	if err != nil {
		return relay.Client{}, Invalid(err)
	}
	return relay.Client{Login: p.Login, Server: server}, nil
}
