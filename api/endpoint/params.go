package endpoint

import (
	"strings"

	"bsmtpd/account/relay"
	"bsmtpd/filter/lists"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// Response is the shape of most answers.
type Response[T any] struct{ Body T }

// LoginPath names an account.
type LoginPath struct {
	Login string `path:"login" doc:"account login"`
}

// Page says which stretch of a list is wanted.
type Page struct {
	After string `query:"after" doc:"cursor: continue after this item"`
	Limit int    `query:"limit" minimum:"0" doc:"maximum number of results; 0 for no limit"`
}

// ParseLogin reads a login from a path or query.
func ParseLogin(s string) (mail.Login, error) {
	login, err := mail.ParseLogin(s)
	if err != nil {
		return "", Invalid(err)
	}
	return login, nil
}

// ExtractAddress is an address as somebody has copied it from a letter: info@example.net of "Info" <info@example.net>.
func ExtractAddress(s string) string {
	s = strings.TrimSpace(idn.StripInvisible(s))
	if i := strings.LastIndexByte(s, '<'); i >= 0 && strings.HasSuffix(s, ">") && len(s) > i+2 {
		return strings.TrimSpace(s[i+1 : len(s)-1])
	}
	return s
}

func ParseDomain(s string) (mail.Domain, error) {
	name, err := mail.ParseDomain(idn.ToASCII(s))
	if err != nil {
		return "", Invalid(err)
	}
	return name, nil
}

// DomainPath names a domain.
type DomainPath struct {
	Domain string `path:"domain"`
}

// ParseListPattern reads whom an entry is to be about, with international domains as people write them.
func ParseListPattern(text string) (lists.Pattern, error) {
	pattern, err := lists.ParsePattern(idn.AddressToASCII(ExtractAddress(text)))
	if err != nil {
		return "", Invalid(err)
	}
	return pattern, nil
}

// IDPath names a message.
type IDPath struct {
	ID string `path:"id" doc:"queue ID"`
}

// ServerPath names a server of an account.
type ServerPath struct {
	LoginPath
	Server string `path:"server" doc:"the server's IP address, or the name of a sending account"`
}

// PasswordServer names the account itself, which sends by its password, where a server is asked for.
const PasswordServer = "-"

func (p *ServerPath) Client() (relay.Client, error) {
	login, err := ParseLogin(p.Login)
	if err != nil || p.Server == PasswordServer {
		return relay.Client{Login: login}, err
	}
	server, err := relay.ParseServerName(p.Server)
	if err != nil {
		return relay.Client{}, Invalid(err)
	}
	return relay.Client{Login: login, Server: server}, nil
}
