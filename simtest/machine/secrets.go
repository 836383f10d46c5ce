package machine

import (
	"maps"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// By what customers sign in.

// someHashes are passwords as they are kept. The rows do not look into them.
var someHashes = []pwhash.Hash{"$1$one", "$6$two", "$argon2id$three"}

const drawn = "0123456789abcdef" // a secret for ATRN

// secret sets, renews or takes one.
func (g *relayGenerator) secret() proposal {
	login, server := pick(g.rng, logins...), pick(g.rng, "", "", "office", "198.51.100.1")
	for _, login := range logins { // few have one, so somebody who has is asked for
		if _, there := g.clients.secrets[relay.Client{Login: login}]; there && g.rng.IntN(3) == 0 {
			return proposal{fields: credentials.Remove{Login: login, By: "op"}}
		}
	}
	switch g.rng.IntN(5) {
	case 0:
		return proposal{fields: credentials.Remove{Login: login, Server: server, By: "op"}}
	case 1:
		return proposal{fields: credentials.Remove{Login: login, ATRN: true, By: "op"}}
	case 2:
		return proposal{fields: credentials.Renew{Login: login, Server: server, OldHash: pick(g.rng, someHashes...), Hash: pick(g.rng, someHashes...)}}
	}
	c := credentials.Put{By: "op"}
	for range 1 + g.rng.IntN(3) {
		it := credentials.Item{Login: pick(g.rng, logins...), Server: server, Hash: pick(g.rng, someHashes...)}
		if g.rng.IntN(3) == 0 {
			it = credentials.Item{Login: login, ATRNSecret: pick[credentials.Cleartext](g.rng, drawn, "short")}
		}
		c.Items = append(c.Items, it)
	}
	return proposal{fields: c}
}

// secretsKept are the hashes, and the secrets for ATRN under the server "atrn".
type secretsKept map[relay.Client]pwhash.Hash

const atrn = " atrn"

func (m *relayClientModel) putSecrets(c credentials.Put, done []credentials.PutResult) {
	for i, it := range c.Items {
		who, value, err := it.Client(), it.Hash, done[i].Err()
		if it.ATRNSecret != "" {
			who.Server, value = atrn, pwhash.Hash(it.ATRNSecret)
		}
		_, known := m.accounts[it.Login]
		switch {
		case it.ATRNSecret == "short":
			want(err, true, mail.Invalid)
		case !known || it.Server != "" && (it.Server != "office" || !m.servers[it.Client()]):
			want(err, true, mail.NotFound)
		default:
			want(err, false, 0)
			if _, there := m.secrets[who]; there == done[i].Created {
				fail(0, "the secret of %s was there before: %v; the reply says otherwise", who, there)
			}
			m.secrets[who] = value
		}
	}
}

func (m *relayClientModel) removeSecret(c credentials.Remove, err error) {
	who := relay.Client{Login: c.Login, Server: c.Server}
	if c.ATRN {
		who.Server = atrn
	}
	_, there := m.secrets[who]
	want(err, !there, mail.NotFound)
	delete(m.secrets, who)
}

func (m *relayClientModel) renewSecret(c credentials.Renew, err error) {
	want(err, false, 0)
	if who := (relay.Client{Login: c.Login, Server: c.Server}); m.secrets[who] == c.OldHash {
		m.secrets[who] = c.Hash
	}
}

// leave forgets the secrets of an account, or of one of its servers, that has gone.
func (s secretsKept) leave(gone func(relay.Client) bool) {
	maps.DeleteFunc(s, func(c relay.Client, _ pwhash.Hash) bool { return gone(c) })
}

// checkSecrets: everybody signs in by what was last set for him, and by nothing else.
func (m *relayClientModel) checkSecrets(node *replica) {
	rows, have := credentials.Reader{R: node.store}, secretsKept{}
	var err error
	for _, login := range logins {
		for s := range rows.List(login, &err) {
			have[s.Client] = s.Hash
		}
		must(err)
		turning, err := rows.ATRNSecret(login)
		must(err)
		if turning != nil {
			have[relay.Client{Login: login, Server: atrn}] = pwhash.Hash(turning.Secret)
		}
	}
	if !maps.Equal(have, m.secrets) {
		fail(0, "customers sign in by other secrets than were set: %#v, want %#v", have, m.secrets)
	}
}
