package machine

import (
	"bytes"
	"maps"

	"bsmtpd/cluster/machine"
	"bsmtpd/filter/classifier"
	"bsmtpd/filter/votes"
	"bsmtpd/mail"
)

// voteCommand generates a command that casts, withdraws or forgets spam votes.
func (g *filterGenerator) voteCommand(login mail.Login) proposal {
	if g.rng.IntN(8) == 0 {
		return proposal{payload: votes.Forget{Login: login, By: "op"}}
	}
	c := votes.Cast{Login: login, Personal: g.rng.IntN(2) == 0, By: pick(g.rng, "", "op")}
	for range 1 + g.rng.IntN(3) {
		fingerprint := bytes.Repeat([]byte{byte(1 + g.rng.IntN(sampleMessages))}, classifier.CompactFingerprintBytes)
		c.Ballots = append(c.Ballots, votes.Ballot{Fingerprint: fingerprint, Spam: g.rng.IntN(3) > 0, Withdraw: g.rng.IntN(4) == 0})
	}
	return proposal{payload: c}
}

// voteModel predicts the unexpired votes of each account, by fingerprint.
type voteModel struct {
	*baseModel
	byLogin map[mail.Login]map[string]modelVote
}

type modelVote struct {
	spam bool
	at   mail.Time
}

func (m *voteModel) cast(c votes.Cast, r machine.Reply) {
	_, exists := m.accounts[c.Login]
	if expectErr(r.Err, !exists, mail.NotFound); !exists {
		return
	}
	if m.byLogin[c.Login] == nil {
		m.byLogin[c.Login] = map[string]modelVote{}
	}
	for _, b := range c.Ballots {
		m.byLogin[c.Login][string(b.Fingerprint)] = modelVote{b.Spam, m.now}
		if b.Withdraw {
			delete(m.byLogin[c.Login], string(b.Fingerprint))
		}
	}
}

func (m *voteModel) forget(c votes.Forget, r machine.Reply) {
	_, exists := m.accounts[c.Login]
	expectErr(r.Err, !exists, mail.NotFound)
	delete(m.byLogin, c.Login)
}

// checkVotes compares the stored votes with the model, and their number with the totals.
func (m *voteModel) checkVotes(node *replica) {
	reader, stored := votes.Reader{R: node}, 0
	for _, login := range logins {
		cast, err := reader.Votes(login)
		must(err)
		stored += len(cast)
		got := map[string]modelVote{}
		for _, v := range cast {
			if !v.IsExpired(m.now) {
				got[string(v.Fingerprint)] = modelVote{v.Spam, v.At}
			}
		}
		maps.DeleteFunc(m.byLogin[login], func(_ string, v modelVote) bool { return m.now >= v.at.Add(votes.Lifetime) })
		if !maps.Equal(got, m.byLogin[login]) {
			fail(0, "the votes of %s are %v, want %v", login, got, m.byLogin[login])
		}
	}
	totals, err := reader.Totals()
	must(err)
	if totals.Votes != stored {
		fail(0, "the totals count %d votes, but %d are stored", totals.Votes, stored)
	}
}
