package s3

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"bsmtpd/host/objstore"
)

const (
	versioningTimeout = 5 * time.Second
	maxListedVersions = 16 // by one call of DeleteOldVersions
)

// Versioning says what becomes of a deleted object.
type Versioning uint8

// The results of CheckVersioning.
const (
	VersioningUnknown Versioning = iota
	Unversioned                  // its space is freed
	VersionsExpire               // it stays as a noncurrent version until a lifecycle rule removes it
	VersionsKept                 // it stays, and no such rule is known
)

// VersioningAdvice explains VersionsKept to an operator.
const VersioningAdvice = "the bucket keeps versions of deleted objects; suspend versioning, or add a lifecycle rule that expires noncurrent versions and let the key read the bucket's lifecycle rules"

// CheckVersioning returns what becomes of an object that is deleted from a store. It changes nothing. A wrapper of a
// Store must have a method Versioning that calls this function.
func CheckVersioning(ctx context.Context, store objstore.Store) Versioning {
	if s, ok := store.(interface {
		Versioning(context.Context) Versioning
	}); ok {
		return s.Versioning(ctx)
	}
	return Unversioned
}

// Versioning implements CheckVersioning. It asks for the bucket's settings. If the service denies or does not implement
// that, it goes by the reply to the last Delete.
func (s *Store) Versioning(ctx context.Context) Versioning {
	ctx, cancel := context.WithTimeout(ctx, versioningTimeout)
	defer cancel()
	v := Versioning(s.transport.lastDelete.Load())
	if config, err := s.client.GetBucketVersioning(ctx, s.location.bucket); err == nil {
		if v = Unversioned; config.Enabled() {
			v = VersionsKept
		}
		for _, excluded := range config.ExcludedPrefixes { // an extension of MinIO
			if strings.HasPrefix(s.location.prefix, strings.TrimSuffix(excluded.Prefix, "*")) {
				v = Unversioned
			}
		}
	}
	if v != VersionsKept {
		return v
	}
	if config, err := s.client.GetBucketLifecycle(ctx, s.location.bucket); err == nil {
		for _, rule := range config.Rules {
			if expiresVersions(rule, s.location.prefix) {
				return VersionsExpire
			}
		}
	}
	return VersionsKept
}

// DeleteOldVersions implements objstore.DeleteOldVersions. It stops at the first failure, such as that caused by Object
// Lock or a missing permission.
func (s *Store) DeleteOldVersions(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, versioningTimeout)
	defer cancel()
	key := s.location.prefix + name
	options := minio.ListObjectsOptions{Prefix: key, WithVersions: true, Recursive: true, MaxKeys: maxListedVersions}
	listed := 0
	for o := range s.client.ListObjectsIter(ctx, s.location.bucket, options) {
		if o.Err != nil || o.Key != key {
			return
		}
		isOld := listed > 0 && !o.IsLatest && o.VersionID != "" // the newest is listed first
		if isOld {
			if err := s.client.RemoveObject(ctx, s.location.bucket, key, minio.RemoveObjectOptions{VersionID: o.VersionID}); err != nil {
				return
			}
		}
		if listed++; listed == maxListedVersions {
			return
		}
	}
}

// expiresVersions reports whether a rule removes all noncurrent versions below a prefix.
func expiresVersions(rule lifecycle.Rule, prefix string) bool {
	filter, expiration := rule.RuleFilter, rule.NoncurrentVersionExpiration
	rulePrefix := cmp.Or(rule.Prefix, filter.Prefix, filter.And.Prefix)
	filter.Prefix, filter.And.Prefix = "", ""
	return rule.Status == "Enabled" && filter.IsNull() && strings.HasPrefix(prefix, rulePrefix) &&
		!expiration.IsDaysNull() && expiration.NewerNoncurrentVersions == 0
}

// versioningOfDelete interprets the reply to a DELETE. A version ID alone proves nothing, because Garage and R2 send one
// although they keep no versions. A bucket whose versioning is suspended sets a delete marker with the ID "null".
func versioningOfDelete(h http.Header) Versioning {
	if strings.EqualFold(h.Get("X-Amz-Delete-Marker"), "true") && h.Get("X-Amz-Version-Id") != "null" {
		return VersionsKept
	}
	return Unversioned
}
