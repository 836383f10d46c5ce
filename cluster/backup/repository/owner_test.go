package repository_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/ownership"
	"bsmtpd/host/objstore"
)

// noisyStore flips a different bit in each of its next replies for one object.
type noisyStore struct {
	objstore.Store
	name           string
	corruptReplies int
}

func (s *noisyStore) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if name != s.name || s.corruptReplies == 0 {
		return s.Store.Get(ctx, name, offset, length)
	}
	data, err := objstore.ReadAll(ctx, s.Store, name, objstore.MaxObjectSize)
	if err != nil {
		return nil, err
	}
	data[s.corruptReplies] ^= 1
	s.corruptReplies--
	return io.NopCloser(bytes.NewReader(data)), nil
}

// Without a marker, a copy could claim the repository, and retention would count foreign backups as the owner's.
func TestCorruptReplyIsNotAMissingMarker(t *testing.T) {
	s, store := newServer(t, testKeyring()), &noisyStore{Store: newStore()}
	s.add(1, 100)
	s.backup(store)
	s.backup(store)
	cluster := s.source().Cluster
	place := repository.Place(store, cluster)
	marker := ownership.Marker{Claim: "other", Token: "17-abc", History: &ownership.History{}}.Encode()
	must(t, place.WriteMarker(t.Context(), nil, marker))
	store.name = "owners/" + cluster
	r := open(t, store, testKeyring())

	store.corruptReplies = 2
	if got, err := place.ReadMarker(t.Context()); err != nil || !bytes.Equal(got, marker) {
		t.Errorf("after two corrupt replies: got %q, %v, want the marker", got, err)
	}
	store.corruptReplies = 2
	if result := prune(t, r, keepLast(1)); len(result.Removed) > 0 {
		t.Errorf("after two corrupt replies, prune removed the foreign backup %s", result.Removed[0].ID)
	}
	store.corruptReplies = 5
	if result, err := r.Prune(t.Context(), keepLast(1)); !errors.Is(err, objstore.ErrUnreachable) || len(result.Removed) > 0 {
		t.Errorf("with only corrupt replies: removed %d backups, error %v; want none and a temporary error", len(result.Removed), err)
	}

	// A marker that is corrupt in the store must not prevent a restore.
	store.corruptReplies = 0
	must(t, place.WriteMarker(t.Context(), nil, flipMiddle(marker)))
	_, err := r.Find(t.Context(), repository.Latest)
	must(t, err)
}
