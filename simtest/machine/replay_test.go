package machine

import (
	"bytes"
	"compress/gzip"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/test/tier"
)

var recordLogs = flag.Bool("record", false, "write the recording of this build's protocol version")

const (
	recordedRuns      = 40
	recordedGroupRuns = 4
	hashInterval      = 20 // log entries between state hashes
)

// releasedVersions are the earlier protocol versions that have a recording. Each was written by the code of its release,
// with the simulation's downgrade step turned off.
var releasedVersions = []int{13, 22, 23, 24, 25}

// oldRunStride is the distance between the replayed runs of an earlier protocol version.
var oldRunStride = tier.Pick(4, 1, 1)

// recordedRun is the log of one simulation run, with the state hashes of the build that recorded it.
type recordedRun struct {
	Entries [][]byte
	Hashes  []string // after every hashInterval entries
}

func recordingFile(version int) string { return fmt.Sprintf("recordings/%d.cbor.gz", version) }

// Builds that apply the same entry differently make replicas diverge. If this test fails, gate the
// change on a new protocol version; never record a released version again.
func TestRecordedLogsReplayToTheSameState(t *testing.T) {
	tier.NoRace(t)
	if *recordLogs {
		writeRecording(t)
	}
	if !slices.Contains(releasedVersions, machine.PreviousProtocol) {
		t.Errorf("add protocol version %d to releasedVersions", machine.PreviousProtocol)
	}
	for _, version := range append(slices.Clone(releasedVersions), machine.ProtocolVersion) {
		for i, run := range readRecording(t, version) {
			if version < machine.ProtocolVersion && (i+version)%oldRunStride != 0 {
				continue
			}
			for n, hash := range replayHashes(run.Entries) {
				if hash != run.Hashes[n] {
					t.Errorf("protocol version %d, run %d: the state differs after entries %d to %d", version, i, n*hashInterval+1, (n+1)*hashInterval)
					break
				}
			}
		}
	}
}

func replayHashes(entries [][]byte) (hashes []string) {
	r := newReplica("replay", newMemStore(), nil)
	defer r.close()
	for i, e := range entries {
		if index := uint64(i + 1); len(e) == 0 {
			r.skip(index)
		} else {
			r.apply(index, e)
		}
		if (i+1)%hashInterval == 0 {
			hashes = append(hashes, r.hash())
		}
	}
	r.checkDeclared()
	return hashes
}

func readRecording(t *testing.T, version int) (runs []recordedRun) {
	packed, err := os.ReadFile(recordingFile(version))
	if err != nil {
		t.Fatalf("%v; after raising machine.ProtocolVersion, run: go test ./simtest/machine -run RecordedLogs -record", err)
	}
	z, err := gzip.NewReader(bytes.NewReader(packed))
	must(err)
	data, err := io.ReadAll(z)
	must(err)
	must(kv.Decode(data, &runs))
	if len(runs) == 0 {
		t.Fatalf("%s is empty", recordingFile(version))
	}
	return runs
}

func writeRecording(t *testing.T) {
	var runs []recordedRun
	for seed := range uint64(recordedRuns) {
		sim := newSimulation(seed+1, nil)
		sim.setUp()
		for range stepsPerRun {
			sim.step()
		}
		runs = append(runs, recordedRun{sim.log, replayHashes(sim.log)})
		sim.close()
	}
	for _, side := range runMoves() {
		runs = append(runs, recordedRun{side.log, replayHashes(side.log)})
	}
	for seed := range uint64(recordedGroupRuns) {
		log := runGroups(seed + 1)
		runs = append(runs, recordedRun{log, replayHashes(log)})
	}
	var packed bytes.Buffer
	z, err := gzip.NewWriterLevel(&packed, gzip.BestCompression)
	must(err)
	_, err = z.Write(kv.Encode(runs))
	must(err)
	must(z.Close())
	must(os.WriteFile(recordingFile(machine.ProtocolVersion), packed.Bytes(), 0o644))
	t.Logf("wrote %s: %d bytes", recordingFile(machine.ProtocolVersion), packed.Len())
}
