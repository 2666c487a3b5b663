package main

import (
	"maps"
	"slices"
	"sync"

	"example.com/readcommitted/rctable"
)

// categoryIndex has the articles of each category. The table writes it while handlers read it, so it needs a lock.
type categoryIndex struct {
	mu       sync.RWMutex
	articles map[string]map[string]bool
}

func newCategoryIndex() *categoryIndex {
	return &categoryIndex{articles: make(map[string]map[string]bool)}
}

func (x *categoryIndex) update(c rctable.Change[article]) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if c.HadOld {
		delete(x.articles[c.Old.Category], c.Key)
	}
	if c.HasNew {
		if x.articles[c.New.Category] == nil {
			x.articles[c.New.Category] = make(map[string]bool)
		}
		x.articles[c.New.Category][c.Key] = true
	}
}

// others returns the sorted articles of a category, apart from one.
func (x *categoryIndex) others(category, except string) []string {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(x.articles[category])), func(name string) bool { return name == except })
}
