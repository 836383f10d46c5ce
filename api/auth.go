package api

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// Limits of the token file, and the size of a generated token.
const (
	maxTokenFileBytes = 1 << 20
	maxTokens         = 1000
	tokenBytes        = 32
)

// token is an API token. Only the SHA-256 digest of its secret is kept.
type token struct {
	name      string
	scope     endpoint.Scope
	digest    [sha256.Size]byte
	account   mail.Login
	firstSeen mail.Time // see recordTokenAges
}

// tokenSet holds all tokens that the server accepts.
type tokenSet struct{ tokens []token }

// find returns the token for secret. It compares all digests in constant time, so that timing reveals nothing about
// them.
func (t *tokenSet) find(secret string) (token, bool) {
	digest := sha256.Sum256([]byte(secret))
	match := -1
	for i := range t.tokens {
		match = subtle.ConstantTimeSelect(subtle.ConstantTimeCompare(digest[:], t.tokens[i].digest[:]), i, match)
	}
	if match < 0 {
		return token{}, false
	}
	return t.tokens[match], true
}

// parseTokens parses lines of the form "name scope sha256hex [account]", in which # starts a comment. The account
// is an extra field so that older builds reject the file instead of treating the token as unrestricted.
func parseTokens(data []byte) ([]token, error) {
	var out []token
	lines := bufio.NewScanner(bytes.NewReader(data))
	for n := 1; lines.Scan(); n++ {
		text, _, _ := strings.Cut(lines.Text(), "#")
		fields := strings.Fields(text)
		if len(fields) == 0 {
			continue
		}
		if len(fields) != 3 && len(fields) != 4 {
			return nil, fmt.Errorf("line %d: expected 'name scope sha256hex', optionally followed by the account that the token is restricted to; found %d fields", n, len(fields))
		}
		t := token{name: fields[0], scope: endpoint.Scope(fields[1])}
		switch t.scope {
		case endpoint.ScopeAdmin, endpoint.ScopeRead, endpoint.ScopeLogin, endpoint.ScopeMetrics:
		default:
			return nil, fmt.Errorf("line %d: unknown scope %q; use admin, read, login or metrics", n, fields[1])
		}
		// The error does not quote the field, which may be a token pasted by mistake.
		digest, err := hex.DecodeString(fields[2])
		if err != nil || len(digest) != sha256.Size {
			return nil, fmt.Errorf("line %d: the third field is not a SHA-256 digest of 64 hexadecimal digits", n)
		}
		copy(t.digest[:], digest)
		if len(fields) == 4 && t.scope == endpoint.ScopeMetrics {
			return nil, fmt.Errorf("line %d: a metrics token cannot be restricted to an account; remove the fourth field", n)
		}
		if len(fields) == 4 {
			if t.account, err = mail.ParseLogin(fields[3]); err != nil {
				return nil, fmt.Errorf("line %d: the fourth field is not a valid account login", n)
			}
		}
		if out = append(out, t); len(out) > maxTokens {
			return nil, fmt.Errorf("line %d: more than %d tokens", n, maxTokens)
		}
	}
	return out, lines.Err()
}

// maxAdminTokenBytes limits the size of the api-token file.
const maxAdminTokenBytes = 4096

func (s *Server) loadTokens(cfg Config) (*tokenSet, error) {
	set := &tokenSet{}
	path := s.deps.Host.FS.PathJoin(s.deps.DataDir, TokenName)
	adminToken, err := host.ReadFile(s.deps.Host.FS, path, maxAdminTokenBytes)
	switch {
	case err == nil:
		if secret := strings.TrimSpace(string(adminToken)); secret != "" {
			set.tokens = append(set.tokens, token{name: TokenName, scope: endpoint.ScopeAdmin, digest: sha256.Sum256([]byte(secret))})
		}
	case !errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("read the API token: %w", err)
	}
	fileTokens, err := readTokenFile(s.deps.Host.FS, cfg)
	if err != nil {
		return nil, err
	}
	set.tokens = append(set.tokens, fileTokens...)
	return set, nil
}

// readTokenFile returns the tokens in cfg.TokenFile, or nil if that is not set.
func readTokenFile(fsys host.FS, cfg Config) ([]token, error) {
	if cfg.TokenFile == "" {
		return nil, nil
	}
	data, err := host.ReadFile(fsys, cfg.TokenFile, maxTokenFileBytes)
	if err != nil {
		return nil, fmt.Errorf("read the token file (setting api.token_file): %w", err)
	}
	data, err = textfile.Decode(data)
	var tokens []token
	if err == nil {
		tokens, err = parseTokens(data)
	}
	if err != nil {
		return nil, fmt.Errorf("token file %s: %w", cfg.TokenFile, err)
	}
	return tokens, nil
}

// CheckTokenFile returns an error if cfg.TokenFile is set but unreadable or malformed.
func CheckTokenFile(fsys host.FS, cfg Config) error {
	_, err := readTokenFile(fsys, cfg)
	return err
}

// ensureToken creates the api-token file in the data directory if it is missing. It restricts the file mode before
// writing the secret, so that other users can never read it.
func (s *Server) ensureToken() error {
	files := s.deps.Host.FS
	path := files.PathJoin(s.deps.DataDir, TokenName)
	if _, err := files.Stat(path); err == nil {
		return nil
	}
	rnd := s.deps.Host.Rand("api-token")
	secret := make([]byte, tokenBytes)
	for i := range secret {
		secret[i] = byte(rnd.Uint64())
	}
	tmp := path + ".tmp"
	f, err := files.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("create the API token: %w", err)
	}
	err = files.Chmod(tmp, 0o600)
	if err == nil {
		_, err = f.Write([]byte(hex.EncodeToString(secret) + "\n"))
	}
	if err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err == nil {
		err = files.Rename(tmp, path)
	}
	if err == nil {
		err = host.SyncDir(files, s.deps.DataDir)
	}
	if err != nil {
		return fmt.Errorf("create the API token: %w", err)
	}
	return nil
}

// requireToken is middleware that authenticates the bearer token, applies the rate limit and stores the caller in
// the context. Login requests need no token.
func (s *Server) requireToken(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		if isLoginRequest(r) {
			next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), endpoint.CallerKey{}, endpoint.Caller{Name: "nobody", Role: "nobody", Scope: endpoint.ScopePublic})))
			return
		}
		if !strings.EqualFold(scheme, "Bearer") || secret == "" {
			s.writeUnauthorized(w, "no-token", mail.Fail(mail.Denied, "missing token; send the header Authorization: Bearer TOKEN"))
			return
		}
		c, err := s.callerForToken(r.Context(), strings.TrimSpace(secret))
		if err == nil {
			release, ok := s.admitRequest(w, r, c)
			if !ok {
				return
			}
			defer release()
			c, err = s.actOnBehalf(c, r.Header.Get(wire.ForHeader))
		}
		if mail.KindOf(err) == mail.Denied && c.Name == "" {
			s.writeUnauthorized(w, "wrong-token", err)
			return
		}
		if err != nil {
			endpoint.WriteProblem(w, err)
			return
		}
		endpoint.ServeUntilRevoked(next, w, r.WithContext(context.WithValue(r.Context(), endpoint.CallerKey{}, c)), func(ctx context.Context) bool {
			return s.hasLostAccess(ctx, strings.TrimSpace(secret), c)
		})
	})
}

func (s *Server) writeUnauthorized(w http.ResponseWriter, reason string, err error) {
	s.metrics.rejected.WithLabelValues(reason).Inc()
	endpoint.WriteUnauthorized(w, err)
}

// withSocketCaller gives callers on the admin socket full rights. The socket's file mode controls access.
func withSocketCaller(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := SocketName
		if c := connOf(r); c != nil {
			if user := peerName(c.Conn); user != "" {
				name = user + "@" + SocketName
			}
		}
		c := endpoint.Caller{Name: name, Role: "operator", Scope: endpoint.ScopeAdmin, ViaSocket: true}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), endpoint.CallerKey{}, c)))
	})
}
