package ownership

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"
	"syscall"
	"time"

	"bsmtpd/cluster/ownership/claims"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

const (
	maxMarkerReads  = 3    // of an invalid marker
	maxListed       = 1024 // objects that are deleted after one listing
	challengeSuffix = ".challenge"
)

var errUnstableMarker = errors.New("repeated reads returned different corrupt data; check the disk or the connection and try again, " +
	"or delete this ownership marker if it is permanently damaged")

// MarkerStore holds a marker in a store that may keep, and limit, the versions of each object. Its objects are:
//
//	<Name>                                  the marker, until it has a successor
//	<Name>.d/<number>                       the successors, of which the highest is the marker
//	<Name>.d/<generation>-<time>.challenge  asks the owner to replace the token of that generation
type MarkerStore struct {
	Store objstore.Store
	Name  string
}

func (s MarkerStore) dir() string { return s.Name + ".d" }

// object returns the name of a successor, or Name for number 0.
func (s MarkerStore) object(number int) string {
	if number == 0 {
		return s.Name
	}
	return path.Join(s.dir(), strconv.Itoa(number))
}

// listing describes the objects in MarkerStore.dir.
type listing struct {
	last       int             // the number of the highest successor, or 0
	challenged map[uint64]bool // by generation
	names      []string        // at most maxListed
}

func (s MarkerStore) list(ctx context.Context) (l listing, err error) {
	l.challenged = map[uint64]bool{}
	err = s.Store.List(ctx, s.dir(), func(o objstore.Object) error {
		number, _ := strconv.Atoi(path.Base(o.Name))
		switch {
		case s.object(number) == o.Name:
			l.last = max(l.last, number)
		case strings.HasSuffix(o.Name, challengeSuffix):
			l.challenged[Generation(path.Base(o.Name))] = true
		}
		if len(l.names) < maxListed {
			l.names = append(l.names, o.Name)
		}
		return nil
	})
	return l, err
}

// Read returns the stored form of the marker, or nil if it is missing or corrupt, and the value of Marker.Challenged.
func (s MarkerStore) Read(ctx context.Context) (data []byte, challenged bool, err error) {
	data, m, l, err := s.load(ctx)
	return data, l.challenged[Generation(m.Token)], err
}

// load returns the marker in its stored and decoded forms, and the listing that has led to it.
func (s MarkerStore) load(ctx context.Context) ([]byte, Marker, listing, error) {
	data, first, err := s.fetch(ctx, s.Name)
	if err != nil {
		return nil, Marker{}, listing{}, err
	}
	l, err := s.list(ctx)
	if err != nil {
		return nil, Marker{}, listing{}, err
	}
	if l.last == 0 {
		return data, first, l, nil
	}
	lastData, last, err := s.fetch(ctx, s.object(l.last))
	isRolledBack := !first.OnDemand && first.Renewed.After(last.Renewed) // release 1.0.0 has left it after a rollback
	if err == nil && isRolledBack {
		return data, first, l, nil
	}
	return lastData, last, l, err
}

// CheckMayDelete returns an error of kind mail.Conflict if the marker m forbids deletions in the store.
func (s MarkerStore) CheckMayDelete(m Marker) error {
	if !m.NeedsAdoption {
		return nil
	}
	return mail.Failf(mail.Conflict, "nothing is deleted in %s, because its ownership marker has reached the version limit, "+
		"so this server cannot prove that it is not a copy; %s", s.Store, Advice)
}

// Warning returns the text of CheckMayDelete's error, or "".
func (s MarkerStore) Warning(m Marker) string {
	if err := s.CheckMayDelete(m); err != nil {
		return err.Error()
	}
	return ""
}

// fetch returns the marker in an object, or nil if it is missing or corrupt in the store. It reads until a reply is
// valid, at most maxMarkerReads times. Invalid replies that differ were corrupted in transit. They cause an
// objstore.ErrUnreachable error, because callers claim or abandon a place that has no marker.
func (s MarkerStore) fetch(ctx context.Context, name string) ([]byte, Marker, error) {
	invalid := map[string]bool{}
	for range maxMarkerReads {
		var data []byte
		r, err := s.Store.Get(ctx, name, 0, objstore.ToEnd)
		if err == nil {
			data, err = io.ReadAll(io.LimitReader(r, claims.MaxMarkerBytes))
			r.Close()
		}
		switch {
		case errors.Is(err, objstore.ErrNotFound):
			return nil, Marker{}, nil
		case err != nil && !errors.Is(err, syscall.EIO):
			return nil, Marker{}, err
		}
		if m, ok := DecodeMarker(data); ok {
			return data, m, nil
		}
		invalid[string(data)] = true
	}
	if len(invalid) > 1 {
		return nil, Marker{}, objstore.NewError(s.Store, "read", name, objstore.ErrUnreachable, errUnstableMarker)
	}
	return nil, Marker{}, nil
}

// Write replaces the marker, and deletes the challenges that m answers. It starts a successor every
// objstore.MaxOverwrites generations, and if the store rejects the current object.
func (s MarkerStore) Write(ctx context.Context, m Marker) error {
	_, old, l, err := s.load(ctx)
	if err != nil {
		return err
	}
	isRenewal := m.Claim == old.Claim && m.Adopted.Equal(old.Adopted)
	m.NeedsAdoption = isRenewal && old.NeedsAdoption
	number := l.last
	if old.OnDemand && Generation(m.Token)%objstore.MaxOverwrites == 0 {
		number++
	}
	err = s.put(ctx, s.object(number), m)
	if objstore.IsRejected(err) {
		if number == 0 && isRenewal && old.mayHaveOlderOwner() {
			m.NeedsAdoption = true
		}
		number++
		err = s.put(ctx, s.object(number), m)
	}
	if err != nil {
		return err
	}
	// The marker is written, and a later call repeats whatever fails below.
	for _, name := range l.names {
		isAnswered := strings.HasSuffix(name, challengeSuffix) && Generation(path.Base(name)) < Generation(m.Token)
		if isAnswered || name == s.object(number-2) { // a concurrent Read may still need the previous successor
			_ = s.Store.Delete(ctx, name)
		}
	}
	return nil
}

// put writes m to an object. It deletes old versions if they may be in the way.
func (s MarkerStore) put(ctx context.Context, name string, m Marker) error {
	err := s.Store.Put(ctx, name, m.Encode())
	if !objstore.IsRejected(err) {
		return err
	}
	objstore.DeleteOldVersions(ctx, s.Store, name)
	return s.Store.Put(ctx, name, m.Encode())
}

// challenge asks the owner of m to replace its token. The object is as large as the marker, so its success also shows
// that the store has space for the answer.
func (s MarkerStore) challenge(ctx context.Context, m Marker) error {
	name := fmt.Sprintf("%d-%d%s", Generation(m.Token), time.Now().UnixNano(), challengeSuffix)
	return s.Store.Put(ctx, path.Join(s.dir(), name), m.Encode())
}

// Delete removes all objects of the marker, except those for which the store rejects that.
func (s MarkerStore) Delete(ctx context.Context) error {
	l, err := s.list(ctx)
	if err != nil {
		return err
	}
	for _, name := range append([]string{s.Name}, l.names...) {
		objstore.DeleteOldVersions(ctx, s.Store, name) // a delete marker counts as a version
		if err := s.Store.Delete(ctx, name); err != nil && !objstore.IsRejected(err) {
			return err
		}
	}
	return nil
}
