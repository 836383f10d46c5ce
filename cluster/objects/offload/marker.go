package offload

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"bsmtpd/cluster/ownership"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

const (
	markerName = "bsmtpd-objects.json"

	requestTimeout = 15 * time.Second // for a request that transfers little data, including its retries
)

// marker is the object that says which cluster a prefix belongs to. Its Claim is body.ObjectStore.ID.
type marker = ownership.Marker

// newStoreAdvice is the next step if the settings name another location than the cluster's.
const newStoreAdvice = `if that store is permanently lost and the settings name its empty replacement, run "bsmtpd objects repair --new-store"`

var errNoMarker = errors.New("there is no marker")

// withTimeout calls request with a deadline, and names the store in the error for a timeout.
func withTimeout(ctx context.Context, store objstore.Store, timeout time.Duration, request func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := request(limited)
	if errors.Is(err, context.DeadlineExceeded) && limited.Err() != nil && ctx.Err() == nil && !errors.Is(err, objstore.ErrUnreachable) {
		return objstore.NewError(store, "use", "", objstore.ErrUnreachable, fmt.Errorf("no reply within %s", timeout))
	}
	return err
}

func writeSmall(ctx context.Context, store objstore.Store, name string, data []byte) error {
	return withTimeout(ctx, store, requestTimeout, func(ctx context.Context) error { return store.Put(ctx, name, data) })
}

func deleteObject(ctx context.Context, store objstore.Store, name string) error {
	return withTimeout(ctx, store, requestTimeout, func(ctx context.Context) error { return store.Delete(ctx, name) })
}

func markersOf(store objstore.Store) ownership.MarkerStore {
	return ownership.MarkerStore{Store: store, Name: markerName}
}

// readMarker returns the marker, or errNoMarker if it is missing or corrupt in the store.
func readMarker(ctx context.Context, store objstore.Store) (m marker, err error) {
	err = withTimeout(ctx, store, requestTimeout, func(ctx context.Context) error {
		data, challenged, err := markersOf(store).Read(ctx)
		m, _ = ownership.DecodeMarker(data)
		m.Challenged = challenged
		return err
	})
	if err == nil && m.Claim == "" {
		err = errNoMarker
	}
	return m, err
}

// readOwnMarker returns the marker of the cluster's store. The error has kind mail.Conflict if the marker is missing
// or belongs to another store.
func readOwnMarker(ctx context.Context, store objstore.Store, record body.ObjectStore) (marker, error) {
	m, err := readMarker(ctx, store)
	if err == nil && record.ID == body.UnknownStoreID {
		return m, nil
	}
	advice := `the store has lost data; run "bsmtpd objects repair"`
	if store.String() != record.Location {
		advice = fmt.Sprintf("this cluster's mail is in %s, so correct objects.endpoint, objects.bucket or objects.prefix; %s", record.Location, newStoreAdvice)
	}
	switch {
	case errors.Is(err, errNoMarker):
		return m, mail.Failf(mail.Conflict, "%w (%s) in %s; %s", err, markerName, store, advice)
	case err == nil && m.Claim != record.ID && store.String() != record.Location:
		return m, conflict("%s belongs to cluster %s; %s", store, ownerOf(m), advice)
	case err == nil && m.Claim != record.ID:
		return m, conflict(`%s now belongs to cluster %s; run "bsmtpd objects drain" to fetch the mail that is still there; `+
			`if none is, set an unused objects.prefix and run "bsmtpd objects repair --new-store"`, store, ownerOf(m))
	}
	return m, err
}

// CheckMarker returns nil if record describes store, whichever cluster owns it.
func CheckMarker(ctx context.Context, store objstore.Store, record body.ObjectStore) error {
	_, err := readOwnMarker(ctx, store, record)
	return operatorError(err)
}

// Claim writes a marker to an unused store for a cluster that is not running yet. It returns the record for that
// cluster's state.
func Claim(ctx context.Context, store objstore.Store, cluster string, random io.Reader) (body.ObjectStore, error) {
	var id [32]byte
	if _, err := io.ReadFull(random, id[:]); err != nil {
		return body.ObjectStore{}, err
	}
	if err := checkUnused(ctx, store, cluster); err != nil {
		return body.ObjectStore{}, operatorError(err)
	}
	record := body.ObjectStore{Mode: body.StoreOn, ID: fmt.Sprintf("%x", id[:16]), Location: store.String(), Cluster: cluster, NextToken: fmt.Sprintf("1-%x", id[16:])}
	m := marker{Claim: record.ID, Cluster: cluster, Token: record.NextToken, Renewed: time.Now().UTC(), Released: true}
	return record, operatorError(writeMarker(ctx, store, m))
}

// Unclaim deletes the marker of a store that its cluster will not use.
func Unclaim(ctx context.Context, store objstore.Store) error {
	return withTimeout(ctx, store, requestTimeout, markersOf(store).Delete)
}

func ownerOf(m marker) string { return objstore.Printable(m.Cluster, objstore.MaxNameLength) }

func writeMarker(ctx context.Context, store objstore.Store, m marker) error {
	return withTimeout(ctx, store, requestTimeout, func(ctx context.Context) error { return markersOf(store).Write(ctx, m) })
}

func conflict(format string, args ...any) error {
	return mail.Failf(mail.Conflict, format, args...)
}
