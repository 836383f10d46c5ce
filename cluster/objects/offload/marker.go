package offload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"bsmtpd/host/objstore"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

const (
	markerName     = "bsmtpd-objects.json"
	maxMarkerBytes = 4 << 10

	requestTimeout = 15 * time.Second // for a request that transfers little data, including its retries
)

// marker is the object that says which cluster a prefix belongs to.
type marker struct {
	Store    string    `json:"store"`   // body.ObjectStore.ID
	Cluster  string    `json:"cluster"` // for messages
	Token    string    `json:"token"`   // a generation number, a hyphen and random text
	Renewed  time.Time `json:"renewed"`
	Adopted  time.Time `json:"adopted,omitzero"`
	Released bool      `json:"released,omitempty"` // the owner has shut down

	// Checksum covers the other fields, so that a corrupt reply is not taken for the token of another cluster.
	Checksum uint32 `json:"checksum"`
}

func (m marker) checksum() uint32 {
	return body.Checksum(fmt.Appendf(nil, "%q %q %q %d %d %t", m.Store, m.Cluster, m.Token, m.Renewed.Unix(), m.Adopted.Unix(), m.Released))
}

// lostAdvice is the next step if the store has lost the cluster's objects.
const lostAdvice = `if the objects are permanently lost, first restore their mail from a backup with "bsmtpd objects restore --all"`

var errNoMarker = errors.New("there is no marker")

// generation returns the number of a token, or 0 if it has none.
func generation(token string) uint64 {
	number, _, _ := strings.Cut(token, "-")
	n, _ := strconv.ParseUint(number, 10, 63)
	return n
}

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

func readSmall(ctx context.Context, store objstore.Store, name string) (data []byte, err error) {
	err = withTimeout(ctx, store, requestTimeout, func(ctx context.Context) error {
		data, err = objstore.ReadAll(ctx, store, name, maxMarkerBytes)
		return err
	})
	return data, err
}

func writeSmall(ctx context.Context, store objstore.Store, name string, data []byte) error {
	return withTimeout(ctx, store, requestTimeout, func(ctx context.Context) error { return store.Put(ctx, name, data) })
}

func deleteObject(ctx context.Context, store objstore.Store, name string) error {
	return withTimeout(ctx, store, requestTimeout, func(ctx context.Context) error { return store.Delete(ctx, name) })
}

// readMarker returns the marker, or errNoMarker if it is missing or corrupt.
func readMarker(ctx context.Context, store objstore.Store) (m marker, err error) {
	data, err := readSmall(ctx, store, markerName)
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		return m, errNoMarker
	case err != nil:
		return m, err
	case json.Unmarshal(data, &m) != nil || m.Store == "" || m.Checksum != m.checksum():
		return marker{}, errNoMarker
	}
	return m, nil
}

// readOwnMarker returns the marker of the cluster's store. The error has kind mail.Conflict if the marker is missing
// or belongs to another store.
func readOwnMarker(ctx context.Context, store objstore.Store, record body.ObjectStore) (marker, error) {
	m, err := readMarker(ctx, store)
	if err == nil && record.ID == body.UnknownStoreID {
		return m, nil
	}
	advice := `to write it again, run "bsmtpd objects adopt"; ` + lostAdvice
	if store.String() != record.Location {
		advice = fmt.Sprintf("this cluster's mail is in %s, so correct objects.endpoint, objects.bucket or objects.prefix", record.Location)
	}
	switch {
	case errors.Is(err, errNoMarker):
		return m, &mail.Error{Kind: mail.Conflict, Err: fmt.Errorf("%w (%s) in %s; %s", err, markerName, store, advice)}
	case err == nil && m.Store != record.ID && store.String() != record.Location:
		return m, conflict("%s belongs to cluster %s; %s", store, m.owner(), advice)
	case err == nil && m.Store != record.ID:
		return m, conflict("%s now belongs to cluster %s; run \"bsmtpd objects drain\" to fetch the mail that is still there", store, m.owner())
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
	m := marker{Store: record.ID, Cluster: cluster, Token: record.NextToken, Renewed: time.Now().UTC(), Released: true}
	return record, operatorError(m.write(ctx, store))
}

// Unclaim deletes the marker that Claim has written, for a cluster that will never run.
func Unclaim(ctx context.Context, store objstore.Store) error {
	return deleteObject(ctx, store, markerName)
}

func (m marker) owner() string { return objstore.Printable(m.Cluster, objstore.MaxNameLength) }

func (m marker) write(ctx context.Context, store objstore.Store) error {
	m.Checksum = m.checksum()
	data, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return writeSmall(ctx, store, markerName, append(data, '\n'))
}

func conflict(format string, args ...any) error {
	return &mail.Error{Kind: mail.Conflict, Err: fmt.Errorf(format, args...)}
}
