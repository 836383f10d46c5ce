package smtpd

import (
	"context"
	"crypto/hmac"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// secrets signs in by CRAM-MD5 whoever knows the secret of his name.
type secrets map[string]string

func (secrets) Mechanisms(bool) []string { return []string{"CRAM-MD5"} }

func (s secrets) Begin(context.Context, string, netip.Addr) (Exchange, error) {
	return &cramExchange{secrets: s}, nil
}

type cramExchange struct {
	secrets
	asked bool
	who   relay.Client
}

const cramChallenge = "<17.4@mx.example>"

func (x *cramExchange) Next(response []byte) ([]byte, bool, error) {
	if !x.asked {
		x.asked = true
		return []byte(cramChallenge), false, nil
	}
	name, digest, _ := strings.Cut(string(response), " ")
	if secret := x.secrets[name]; secret == "" || digest != cramDigest(secret) {
		return nil, false, mail.Fail(mail.Denied, "wrong secret")
	}
	x.who, _ = relay.ParseClient(name)
	return nil, true, nil
}

func (x *cramExchange) Client() relay.Client { return x.who }

func (x *cramExchange) Grant() credentials.Grant { return credentials.Grant{Client: x.who} }

func cramDigest(secret string) string {
	h := hmac.New(md5.New, []byte(secret))
	h.Write([]byte(cramChallenge))
	return hex.EncodeToString(h.Sum(nil))
}

func (c *client) cram(name, secret, want string) {
	c.t.Helper()
	c.say("AUTH CRAM-MD5", "334 "+base64.StdEncoding.EncodeToString([]byte(cramChallenge)))
	c.say(base64.StdEncoding.EncodeToString([]byte(name+" "+cramDigest(secret))), want)
}

// odmrWorld has a listener at which customers collect their mail.
func odmrWorld(t *testing.T) (*world, *pipeNet, *asker) {
	w := newWorld(t)
	edge, odmr := newPipeNet(), newPipeNet()
	w.net = pipeNets{at: map[string]*pipeNet{"edge:25": edge, "odmr:366": odmr}}
	w.cfg.Listen, w.cfg.GreetWait = []string{"edge:25"}, 0
	a := &asker{}
	w.turn, w.turning = a, secrets{"jansen": "tanstaaftanstaaf", "jansen/office": "another"}
	w.made = func(s *Server) {
		check(t, s.OpenODMR(ODMRConfig{Listen: []string{"odmr:366"}}, RelayConfig{MaxMessage: 1 << 20}))
	}
	w.serve()
	return w, odmr, a
}

// RFC 2645
func TestACustomerCollectsHisMail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, odmr, a := odmrWorld(t)
		c := odmr.dial(t, "198.51.100.7")
		c.want("220")
		c.say("ATRN", "530 5.7.0 authentication required")
		if hello := c.say("EHLO mail.customer.example", "250"); !strings.Contains(hello, "ATRN") || !strings.Contains(hello, "AUTH CRAM-MD5") {
			t.Errorf("he is offered\n%s", hello)
		}
		c.cram("jansen", "guessed", "535 5.7.8")
		c.cram("jansen", "tanstaaftanstaaf", "235")
		c.say("MAIL FROM:<jansen@customer.example>", "502 5.5.1")
		c.say("ATRN empty.example", "453 you have no mail")
		c.say("ATRN piet.example", "450 piet.example is no domain of account jansen")
		c.say("ATRN slow.example", "451")
		c.say("ATRN customer.example,other.example", "250")
		c.say("220 mail.customer.example", "QUIT")
		if rest := c.reply(); rest != "" {
			t.Errorf("and then he hears %q", rest)
		}
		w.nothingLeft()
		if told := a.told(); !strings.HasSuffix(told, "greeted with \"220 mail.customer.example\\r\\n\"\n") {
			t.Error(told)
		}
	})
}

func TestASendingAccountCollectsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, odmr, _ := odmrWorld(t)
		c := odmr.dial(t, "198.51.100.7")
		c.want("220")
		c.say("EHLO mail.customer.example", "250")
		c.cram("jansen/office", "another", "235")
		c.say("ATRN", "450 jansen/office may send mail but not fetch it; log in as jansen")
		c.say("QUIT", "221")
		w.nothingLeft()
	})
}

// What a program sends ahead would be taken for its server's greeting.
func TestNothingFollowsATRNBeforeTheAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, odmr, _ := odmrWorld(t)
		c := odmr.dial(t, "198.51.100.7")
		c.want("220")
		c.say("EHLO mail.customer.example", "250")
		c.cram("jansen", "tanstaaftanstaaf", "235")
		c.say("ATRN\r\nNOOP", "503 5.5.1 improper command pipelining after ATRN")
		c.want("250")
		c.say("QUIT", "221")
		w.nothingLeft()
	})
}
