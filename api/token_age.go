package api

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// The token file names an account only by its login. Each node therefore records when it first read each
// account token. A token that is older than its account is rejected if the login was used before.
// See doc/design/api.md.

// tokenAgesName is the file in the data directory with these times, as lines of "ID MICROSECONDS".
const tokenAgesName = "api-token-ages"

// maxTokenAges limits that file. Tokens that have left the token file are remembered up to this number,
// so that restoring an old token file does not make them new.
const maxTokenAges = 10 * maxTokens

// tokenAges records when this node first read each account token.
type tokenAges struct {
	mu            sync.Mutex
	firstSeen     map[string]mail.Time     // by token.id
	firstAccounts map[mail.Login]mail.Time // for accounts known to be the first with their login, since when they have had it
}

// id identifies a token together with its account, and does not reveal its digest.
func (t *token) id() string {
	return fmt.Sprintf("%x", sha256.Sum256(append(t.digest[:], t.account...)))
}

// TokenIDs identifies each token of the token file and its permissions, without revealing it.
func (s *Server) TokenIDs() (ids []string) {
	for _, t := range s.tokens.Load().tokens {
		if t.name != TokenName { // each node generates its own admin token
			ids = append(ids, t.id()+"/"+string(t.scope))
		}
	}
	return ids
}

// recordTokenAges sets token.firstSeen for the account tokens in set, and records the new ones. File errors are
// only logged, because they must not keep the node from starting.
func (s *Server) recordTokenAges(set *tokenSet) {
	ages := &s.tokenAges
	ages.mu.Lock()
	defer ages.mu.Unlock()
	current, added := map[string]bool{}, false
	for i := range set.tokens {
		t := &set.tokens[i]
		if t.account == "" {
			continue
		}
		if ages.firstSeen == nil {
			ages.firstSeen = s.readTokenAges()
		}
		id := t.id()
		if ages.firstSeen[id] == 0 {
			ages.firstSeen[id], added = s.newTokenTime(t.account), true
		}
		t.firstSeen, current[id] = ages.firstSeen[id], true
	}
	if !added {
		return
	}
	var lines []byte
	for _, id := range slices.SortedFunc(maps.Keys(ages.firstSeen), func(a, b string) int { return cmp.Compare(ages.firstSeen[a], ages.firstSeen[b]) }) {
		if len(ages.firstSeen) > maxTokenAges && !current[id] {
			delete(ages.firstSeen, id)
			continue
		}
		lines = fmt.Appendf(lines, "%s %d\n", id, ages.firstSeen[id])
	}
	if err := host.WriteFile(s.deps.Host.FS, s.tokenAgesPath(), lines); err != nil {
		s.log.Error("cannot record the age of account tokens; remove the tokens of removed accounts from api.token_file before the next restart", "error", err)
	}
}

// newTokenTime returns the time to record for a new token. It is never before the creation of an existing
// account, whose time may come from a clock that is ahead of this node's.
func (s *Server) newTokenTime(login mail.Login) mail.Time {
	now := s.deps.Node.Now()
	if a, _ := s.deps.Node.Directory().Account(login); a.LocalAfter(now) { // requests report a damaged account
		return a.LocalSince()
	}
	return now
}

func (s *Server) tokenAgesPath() string {
	return s.deps.Host.FS.PathJoin(s.deps.DataDir, tokenAgesName)
}

func (s *Server) readTokenAges() map[string]mail.Time {
	data, err := host.ReadFile(s.deps.Host.FS, s.tokenAgesPath(), maxTokenFileBytes)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Error("cannot read the age of account tokens; check that api.token_file has no tokens of removed accounts", "error", err)
	}
	firstSeen := map[string]mail.Time{}
	for line := range strings.Lines(string(data)) {
		id, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		if at, err := strconv.ParseInt(text, 10, 64); err == nil {
			firstSeen[id] = mail.Time(at)
		}
	}
	return firstSeen
}

// isFormerToken reports whether a token that was first read at firstSeen may have been issued to a former account
// with the login of a. firstSeen is 0 for callers without an account token.
func (s *Server) isFormerToken(firstSeen mail.Time, a *directory.Account) (bool, error) {
	if firstSeen == 0 || !a.LocalAfter(firstSeen) {
		return false, nil
	}
	since, ages := a.LocalSince(), &s.tokenAges
	ages.mu.Lock()
	known := ages.firstAccounts[a.Login] == since
	ages.mu.Unlock()
	if known {
		return false, nil
	}
	reused, err := s.deps.Node.Directory().LoginRetired(a.Login)
	if err != nil || reused {
		return reused, err
	}
	ages.mu.Lock()
	defer ages.mu.Unlock()
	if ages.firstAccounts == nil || len(ages.firstAccounts) >= maxTokenAges {
		ages.firstAccounts = map[mail.Login]mail.Time{}
	}
	ages.firstAccounts[a.Login] = since
	return false, nil
}

// checkTokenAge returns mail.Denied if the caller's token belongs to a former account with its login.
func (s *Server) checkTokenAge(c endpoint.Caller) error {
	if c.TokenFirstSeen == 0 {
		return nil
	}
	a, err := s.deps.Node.Directory().Account(c.Account)
	if err != nil {
		return endpoint.IgnoreCorrupt(err)
	}
	former, err := s.isFormerToken(c.TokenFirstSeen, a)
	if former {
		return mail.Failf(mail.Denied, "%s is for an account that was removed; ask the provider for a new token", c.Name)
	}
	return err
}

// formerTokenWarnings returns a status warning if the token file has tokens that checkTokenAge rejects.
func (s *Server) formerTokenWarnings() []string {
	var names []string
	for _, t := range s.tokens.Load().tokens {
		if mail.KindOf(s.checkTokenAge(endpoint.Caller{Account: t.account, TokenFirstSeen: t.firstSeen})) == mail.Denied {
			names = append(names, t.name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []string{"tokens are rejected because they are older than their account, whose login was reused: " + endpoint.JoinNames(names) +
		"; remove them from api.token_file on all nodes, and issue new ones if needed"}
}
