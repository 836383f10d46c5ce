package machine

import (
	"maps"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// This file generates and models the credentials with which customers authenticate.

// sampleHashes are dummy password hashes. The state machine treats them as opaque.
var sampleHashes = []pwhash.Hash{"$1$one", "$6$two", "$argon2id$three"}

const atrnSecret = "0123456789abcdef"

// credentialCommand generates a command that sets, renews or removes a credential.
func (g *relayGenerator) credentialCommand() proposal {
	login, server := pick(g.rng, logins...), pick(g.rng, "", "", "office", "198.51.100.1")
	for _, login := range logins { // few accounts have a credential, so prefer removing an existing one
		if _, exists := g.clients.secrets[relay.Client{Login: login}]; exists && g.rng.IntN(3) == 0 {
			return proposal{payload: credentials.Remove{Login: login, By: "op"}}
		}
	}
	switch g.rng.IntN(5) {
	case 0:
		return proposal{payload: credentials.Remove{Login: login, Server: server, By: "op"}}
	case 1:
		return proposal{payload: credentials.Remove{Login: login, ATRN: true, By: "op"}}
	case 2:
		return proposal{payload: credentials.Renew{Login: login, Server: server, OldHash: pick(g.rng, sampleHashes...), Hash: pick(g.rng, sampleHashes...)}}
	}
	c := credentials.Put{By: "op"}
	for range 1 + g.rng.IntN(3) {
		it := credentials.Item{Login: pick(g.rng, logins...), Server: server, Hash: pick(g.rng, sampleHashes...)}
		if g.rng.IntN(3) == 0 {
			it = credentials.Item{Login: login, ATRNSecret: pick[credentials.Cleartext](g.rng, atrnSecret, "short")}
		}
		c.Items = append(c.Items, it)
	}
	return proposal{payload: c}
}

// secretMap holds the password hashes, and the ATRN secrets under the server name atrnServer.
type secretMap map[relay.Client]pwhash.Hash

const atrnServer = " atrn"

func (m *relayClientModel) putSecrets(c credentials.Put, results []credentials.PutResult) {
	for i, it := range c.Items {
		client, value, err := it.Client(), it.Hash, results[i].Err()
		if it.ATRNSecret != "" {
			client.Server, value = atrnServer, pwhash.Hash(it.ATRNSecret)
		}
		_, known := m.accounts[it.Login]
		switch {
		case it.ATRNSecret == "short":
			expectErr(err, true, mail.Invalid)
		case !known || it.Server != "" && (it.Server != "office" || !m.servers[it.Client()]):
			expectErr(err, true, mail.NotFound)
		default:
			expectErr(err, false, 0)
			if _, exists := m.secrets[client]; exists == results[i].Created {
				fail(0, "the secret of %s was there before: %v; the reply says otherwise", client, exists)
			}
			m.secrets[client] = value
		}
	}
}

func (m *relayClientModel) removeSecret(c credentials.Remove, err error) {
	client := relay.Client{Login: c.Login, Server: c.Server}
	if c.ATRN {
		client.Server = atrnServer
	}
	_, exists := m.secrets[client]
	expectErr(err, !exists, mail.NotFound)
	delete(m.secrets, client)
}

func (m *relayClientModel) renewSecret(c credentials.Renew, err error) {
	expectErr(err, false, 0)
	if client := (relay.Client{Login: c.Login, Server: c.Server}); m.secrets[client] == c.OldHash {
		m.secrets[client] = c.Hash
	}
}

// removeIf deletes the matching secrets, when an account or one of its servers is removed.
func (s secretMap) removeIf(match func(relay.Client) bool) {
	maps.DeleteFunc(s, func(c relay.Client, _ pwhash.Hash) bool { return match(c) })
}

// checkSecrets checks that the stored credentials are exactly the ones that were last set.
func (m *relayClientModel) checkSecrets(node *replica) {
	reader, have := credentials.Reader{R: node.store}, secretMap{}
	var err error
	for _, login := range logins {
		for s := range reader.List(login, &err) {
			have[s.Client] = s.Hash
		}
		must(err)
		atrn, err := reader.ATRNSecret(login)
		must(err)
		if atrn != nil {
			have[relay.Client{Login: login, Server: atrnServer}] = pwhash.Hash(atrn.Secret)
		}
	}
	if !maps.Equal(have, m.secrets) {
		fail(0, "customers sign in by other secrets than were set: %#v, want %#v", have, m.secrets)
	}
}
