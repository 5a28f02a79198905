package version

import "testing"

func TestOnlyANewerWriteIsAccepted(t *testing.T) {
	ascending := []Version{{1, 9, "us"}, {2, 1, "ap"}, {2, 1, "eu"}, {2, 2, "ap"}}
	for i, stored := range ascending {
		for j, sent := range ascending {
			arrived, err := Decode(sent.Encode())
			if err != nil {
				t.Fatal(err)
			}
			if accepted := (Table{"key": stored}).Accept("key", arrived); accepted != (j > i) {
				t.Errorf("over %v, Accept(%v) = %v", stored, sent, accepted)
			}
		}
	}
}

func TestALocalWriteWinsAlthoughItsClockIsBehind(t *testing.T) {
	received := Version{TimeMs: 1000, Writer: "us"}
	table := Table{"key": received}
	table.Stamp("key", Version{TimeMs: 5, Writer: "eu"})
	if !received.Before(table["key"]) {
		t.Errorf("the local write has the version %v", table["key"])
	}
}

func TestALateCommitDoesNotReplaceTheWriteOfALaterPrimary(t *testing.T) {
	received := Version{Epoch: 2, TimeMs: 100, Writer: "eu"}
	table := Table{"key": received}
	if table.Stamp("key", Version{Epoch: 1, TimeMs: 50, Writer: "us"}) || table["key"] != received {
		t.Errorf("the late commit was accepted, and the key has the version %v", table["key"])
	}
}
