package kv

import (
	"bytes"
	"slices"
)

// BlobSuffix ends the name of a blob file.
const BlobSuffix = ".blob"

// BlobKeys returns sorted, disjoint ranges that cover all records of within whose values are in one of the given
// blob files, or in the same blob file as the value of one of the given keys. The ranges may cover other records too.
func (s *Store) BlobKeys(within Range, files []string, keys [][]byte) (ranges []Range) {
	version, release := pinVersion(engineOf(s).db, engineOf(s).db.DebugCurrentVersion)
	defer release()
	wanted := map[uint64]bool{} // by file ID
	for f := range version.BlobFiles.All() {
		wanted[uint64(f.FileID)] = slices.Contains(files, s.fs.PathJoin(s.dir, f.Physical.FileNum.String()+BlobSuffix))
	}
	eachReference := func(visit func(table Range, file uint64)) {
		for level := range version.Levels {
			for t := range version.Levels[level].All() {
				table := Range{bytes.Clone(t.Smallest().UserKey), successor(t.Largest().UserKey)}
				for _, ref := range t.BlobReferences {
					visit(table, uint64(ref.FileID))
				}
			}
		}
	}
	eachReference(func(table Range, file uint64) {
		wanted[file] = wanted[file] || slices.ContainsFunc(keys, table.Contains)
	})
	var found Gaps
	eachReference(func(table Range, file uint64) {
		if wanted[file] && table.Overlaps(within) {
			found = append(found, Gap{Range: table.intersect(within)})
		}
	})
	for _, gap := range found.merged() {
		ranges = append(ranges, gap.Range)
	}
	return ranges
}

// CheckBlobFooters suspends the rewriting of blob files if one of them cannot be opened, and resumes it otherwise.
// Pebble would panic; see canOpenBlobFiles.
func (s *Store) CheckBlobFooters() { engineOf(s).blobs.enabled.Store(s.canOpenBlobFiles()) }
