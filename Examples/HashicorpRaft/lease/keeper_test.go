package lease

import (
	"errors"
	"testing"
	"time"
)

func TestAWriteBeginsOnlyUnderALease(t *testing.T) {
	const hour = 3_600_000
	backlog := uint64(3)
	var k Keeper
	for _, step := range []struct {
		name   string
		grant  grant
		age    time.Duration
		admits bool
	}{
		{"a refusal", grant{Epoch: 1}, 0, false},
		{"a lease in its second half", grant{Epoch: 1, ValidMs: hour}, 31 * time.Minute, false},
		{"a lease", grant{Epoch: 1, ValidMs: hour}, 0, true},
		{"a refused renewal", grant{Epoch: 1}, 0, true},
		{"another epoch", grant{Epoch: 2}, 0, false},
		{"a backlog", grant{Epoch: 3, ValidMs: hour, Backlog: &backlog}, 0, false},
		{"the end of the backlog", grant{Epoch: 3, ValidMs: hour}, 0, true},
		{"a switchover", grant{Epoch: 3, AsksDrained: true}, 0, false},
		{"a later backlog", grant{Epoch: 3, ValidMs: hour, Backlog: &backlog}, 0, true},
	} {
		k.accept(step.grant, time.Now().Add(-step.age))
		var epoch uint64
		err := k.Write(func(e uint64) error {
			epoch = e
			if k.accept(step.grant, time.Now()) {
				t.Errorf("%s: the keeper is idle during a write", step.name)
			}
			return nil
		})
		if step.admits && epoch != step.grant.Epoch || !step.admits && !errors.Is(err, ErrNotHeld) {
			t.Fatalf("after %s: got epoch %d and %v", step.name, epoch, err)
		}
	}
}
