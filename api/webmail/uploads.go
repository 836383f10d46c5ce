package webmail

import (
	"io"
	"slices"
	"sync"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Limits on uploads.
const (
	uploadLifetime       = 6 * time.Hour
	storedUploadLifetime = 10 * time.Minute // for a file that a stored message contains too

	maxAccountUploads     = 2 * wire.MaxDraftFiles
	maxAccountUploadBytes = 4 * wire.MaxDraftFileBytes
	maxNodeUploads        = 1000 // each is an open file
	maxNodeUploadBytes    = 1 << 30
	maxExtractedBytes     = spool.MaxBodyBytes // an attachment of a stored message is copied whole to compute its ID

	maxUploaders           = 32 // uploads in progress
	maxUploadersPerAccount = 4

	maxWriters           = 16 // messages with attachments that are being saved or sent, each through a temporary file
	maxWritersPerAccount = 4
)

// upload is an attachment in a temporary file.
type upload struct {
	login mail.Login
	inbox mail.Address // the emergency inbox whose holders alone can use the file; empty for the account itself
	id    string
	size  int64
	file  interface {
		io.ReaderAt
		io.Closer
	}

	// uploadStore.mu guards these fields.
	refs    int // the store and the requests that use the file
	expires time.Time
	timer   *time.Timer
}

// uploadUsage is an amount of uploads.
type uploadUsage struct{ files, bytes int64 }

func (u uploadUsage) plus(f *upload) uploadUsage { return uploadUsage{u.files + 1, u.bytes + f.size} }

// share returns the fraction of limit that u takes.
func (u uploadUsage) share(limit uploadUsage) float64 {
	return max(float64(u.files)/float64(limit.files), float64(u.bytes)/float64(limit.bytes))
}

// uploadStore keeps attachments on this node between requests. They do not count against the quota, so a customer
// whose mailbox is full can still send them.
type uploadStore struct {
	perAccount, perNode uploadUsage // limits

	mu      sync.Mutex // guards uploads
	uploads []*upload
}

// add takes over u and keeps it for at least lifetime, unless a limit evicts it. It returns u, or an earlier upload of
// the same file. The caller must release the result.
func (s *uploadStore) add(u *upload, lifetime time.Duration) *upload {
	s.mu.Lock()
	defer s.mu.Unlock()
	if earlier := s.find(u.login, u.inbox, u.id); earlier != nil {
		u.file.Close()
		u = earlier
	} else {
		u.refs, s.uploads = 1, append(s.uploads, u)
	}
	u.refs++
	s.expireAfter(u, max(lifetime, time.Until(u.expires)))
	for victim := s.victim(u.login); victim != nil; victim = s.victim(u.login) {
		s.remove(victim)
	}
	return u
}

// victim returns the upload to evict after login has added one, or nil if no limit is exceeded. It is the first to
// expire of that account, or, if the node is full, of the account that uses the most.
func (s *uploadStore) victim(login mail.Login) (victim *upload) {
	var total uploadUsage
	byAccount := map[mail.Login]uploadUsage{}
	for _, u := range s.uploads {
		total, byAccount[u.login] = total.plus(u), byAccount[u.login].plus(u)
	}
	if byAccount[login].share(s.perAccount) <= 1 {
		if total.share(s.perNode) <= 1 {
			return nil
		}
		for other, usage := range byAccount {
			if usage.share(s.perNode) > byAccount[login].share(s.perNode) {
				login = other
			}
		}
	}
	for _, u := range s.uploads {
		if u.login == login && (victim == nil || u.expires.Before(victim.expires)) {
			victim = u
		}
	}
	return victim
}

// acquire returns an upload of an account or of one of its emergency inboxes, or nil if there is none. The caller must
// release it.
func (s *uploadStore) acquire(login mail.Login, inbox mail.Address, id string) *upload {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := s.find(login, inbox, id)
	if u != nil {
		u.refs++
	}
	return u
}

func (s *uploadStore) release(u *upload) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u.unref()
}

// setLifetime makes an upload expire after lifetime from now.
func (s *uploadStore) setLifetime(u *upload, lifetime time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expireAfter(u, lifetime)
}

// The methods below require s.mu.

func (s *uploadStore) find(login mail.Login, inbox mail.Address, id string) *upload {
	for _, u := range s.uploads {
		if u.login == login && u.inbox == inbox && u.id == id {
			return u
		}
	}
	return nil
}

func (s *uploadStore) expireAfter(u *upload, lifetime time.Duration) {
	if u.timer != nil {
		u.timer.Stop()
	}
	u.expires = time.Now().Add(lifetime)
	u.timer = time.AfterFunc(lifetime, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if !time.Now().Before(u.expires) { // unless it was renewed while this waited for the lock
			s.remove(u)
		}
	})
}

func (s *uploadStore) remove(u *upload) {
	if i := slices.Index(s.uploads, u); i >= 0 {
		s.uploads = slices.Delete(s.uploads, i, i+1)
		u.timer.Stop()
		u.unref()
	}
}

func (u *upload) unref() {
	if u.refs--; u.refs == 0 {
		u.file.Close() // a file that cannot be removed now is removed at the next start
	}
}
