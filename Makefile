# Moonclave. `make help` lists the targets.

# ---- settings: override on the command line ----
BUILD    ?= build
CC       ?= cc
PREFIX   ?= /usr/local
DESTDIR  ?=
BINDIR   ?= $(PREFIX)/bin
LUADIR   ?= $(PREFIX)/share/lua/5.4
LIBDIR   ?= $(PREFIX)/lib/lua/5.4
EXAMPLES ?= $(PREFIX)/share/moonclave/examples
DOCDIR   ?= $(PREFIX)/share/doc/moonclave
MANDIR   ?= $(PREFIX)/share/man
BASHDIR  ?= $(PREFIX)/share/bash-completion/completions
ZSHDIR   ?= $(PREFIX)/share/zsh/site-functions
UNITDIR  ?= $(PREFIX)/lib/systemd/system
LIST     ?= $(PREFIX)/share/moonclave/installed.list
SANITIZE ?=
MUTANTS  ?=
SOURCE   ?= src
OPTIMIZE ?= -O2
VERSION  ?= 0.2.0
COMMIT   ?= $(shell scripts/packaging/commit)

# ---- what the code needs: found by pkg-config, or in folders that are named here (a rock names them) ----
INCLUDE_DIRS ?=
LIBRARY_DIRS ?=
PKG_CONFIG ?= pkg-config
LUA_PKG    ?= $(shell for p in lua5.4 lua-5.4 lua54 lua; do $(PKG_CONFIG) --exists "$$p" 2>/dev/null && { echo $$p; break; }; done)
PKG_CFLAGS := $(shell $(PKG_CONFIG) --cflags $(LUA_PKG) libuv sqlite3 jansson libxxhash openssl mpfr libcurl 2>/dev/null)
LUA_LIBS   := $(shell $(PKG_CONFIG) --libs $(LUA_PKG) 2>/dev/null)
LIBS       := $(shell $(PKG_CONFIG) --libs libuv sqlite3 jansson openssl 2>/dev/null) -lhttp_parser -lz -lmpfr -lm -lpthread
CURL_LIBS  := $(shell $(PKG_CONFIG) --libs libcurl 2>/dev/null || echo -lcurl)
STATIC_LIBS = $(shell $(PKG_CONFIG) --static --libs $(LUA_PKG) libuv-static sqlite3 jansson openssl mpfr) -lhttp_parser

SEARCHED   := $(patsubst %,-isystem %,$(filter-out /usr/include,$(sort $(INCLUDE_DIRS))))
override LDFLAGS += $(patsubst %,-L%,$(filter-out /usr/lib,$(sort $(LIBRARY_DIRS))))

WARNINGS := -Wall -Wextra -Wpedantic -Wshadow -Wconversion -Wstrict-prototypes -Wmissing-prototypes \
            -Wvla -Wformat=2 -Wundef
CFLAGS   ?= -g
override CFLAGS += -std=c11 -D_GNU_SOURCE -I$(SOURCE) $(PKG_CFLAGS) $(SEARCHED) $(OPTIMIZE) $(WARNINGS) -fPIC -fvisibility=hidden \
            -fno-omit-frame-pointer -fno-plt -ffp-contract=off -fsigned-char -DMOONCLAVE_VERSION='"$(VERSION)"'
# gcc on x86 clears a struct with `rep stos`, which is slow to start. With memset, seeds run 9% faster.
CLEARING := $(shell $(CC) -mstringop-strategy=libcall -E - </dev/null >/dev/null 2>&1 && echo -mstringop-strategy=libcall)
override CFLAGS += $(CLEARING)
ifneq ($(SANITIZE),)
override CFLAGS  += -fsanitize=address,undefined -fno-sanitize-recover=undefined
override LDFLAGS += -fsanitize=address,undefined
endif
# MUTANTS=1 builds a copy in which any of the named mutants can be switched on (scripts/mutants/README.md).
ifneq ($(MUTANTS),)
SOURCE := $(BUILD)/src
override CFLAGS += -include scripts/mutants/mutant.h -Wno-misleading-indentation
ifneq ($(shell lua5.4 scripts/mutants/generate.lua --named $(BUILD) && echo made),made)
$(error the mutants do not fit src: see above)
endif
endif

# ---- sources and products ----
CORE_DIRS    := base raft state protocol store secure script host sim
PROGRAM_DIRS := net node server worker bindings cli
CORE_SRC     := $(sort $(shell find $(CORE_DIRS:%=$(SOURCE)/%) -name '*.c'))
PROGRAM_SRC  := $(CORE_SRC) $(sort $(shell find $(PROGRAM_DIRS:%=$(SOURCE)/%) -name '*.c')) $(SOURCE)/main.c
CORE_OBJ     := $(CORE_SRC:$(SOURCE)/%.c=$(BUILD)/%.o)
PROGRAM_OBJ  := $(PROGRAM_SRC:$(SOURCE)/%.c=$(BUILD)/%.o)
ARCHIVE      := $(BUILD)/libmoonclave.a
# C modules that Lua programs require. Each file at the top of src/bindings is one, and is also linked into the program.
# What the modules share is in the subfolders, and goes into the archive.
SHARED_OBJ   := $(patsubst src/%.c,$(BUILD)/%.o,$(wildcard src/bindings/*/*.c))
MODULES      := $(patsubst src/bindings/%.c,$(BUILD)/lua/moonclave/%.so,$(wildcard src/bindings/*.c))
# ... and that only specs require. Their simulator has a workload of its own.
NATIVES      := $(patsubst spec/native/%.c,$(BUILD)/spec/native/%.so,$(wildcard spec/native/*.c)) $(BUILD)/spec/moonclave/simcore.so
SIM_OBJ      := $(patsubst spec/%.c,$(BUILD)/%.o,$(wildcard spec/native/sim/*.c))
# Compiled into the program as they are: the Lua library, and the app for nodes that are started without one. The folders
# are in the list because their times change when a file is removed.
EMBEDDED     := $(sort $(shell find lua/moonclave examples/kv ! -name README.md ! -path examples/kv/sim.lua) \
                  lua/moonclave/guide/README.md)

.PHONY: all program modules natives release static test asan mutants fuzz bench bench-client bench-failover bench-jobs bench-level bench-live bench-redis bench-scale bench-snapshots compare-redis soak lint clean help install uninstall program
all: program

# What is installed: the contents of a rock.
program: $(BUILD)/moonclave modules

modules: $(MODULES)

natives: modules $(NATIVES)
.PRECIOUS: $(BUILD)/native/%.o # kept for the next build

$(BUILD)/moonclave: $(PROGRAM_OBJ) $(BUILD)/embedded.o
	$(CC) $(LDFLAGS) -o $@ $^ $(LUA_LIBS) $(LIBS) $(CURL_LIBS) -ldl

# The same for a system without any package: all libraries are linked in, from the .a files of Debian's -dev packages.
# It cannot load modules in C. ld warns about getaddrinfo (DNS and /etc/hosts work; other name services need glibc's
# files) and about dlopen and getpwuid_r, which are not called. src/script/sandbox/numbers_bind.c explains --wrap and nodelete.
static: $(BUILD)/static/moonclave
$(BUILD)/static/moonclave: $(filter-out %/worker/http_client.o,$(PROGRAM_OBJ)) $(BUILD)/static/http_client.o $(BUILD)/embedded.o
	$(CC) $(LDFLAGS) -static -s -Wl,--wrap=pow,--wrap=snprintf,--wrap=__snprintf_chk,-u,pow -o $@ $^ $(STATIC_LIBS)

# The static program has no HTTP client: Debian's libcurl.a needs Kerberos, of which Debian has no .a file.
$(BUILD)/static/http_client.o: $(SOURCE)/worker/http_client.c
	@mkdir -p $(@D)
	$(CC) $(CFLAGS) -DMOONCLAVE_WITHOUT_CURL -MMD -MP -c -o $@ $<

# These files change only when their value does. A new commit compiles no C; a new version only the files that name it.
$(BUILD)/VERSION $(BUILD)/COMMIT: FORCE
	@mkdir -p $(@D); now='$($(@F))'; [ "$$now" = "$$(cat $@ 2>/dev/null)" ] || printf %s "$$now" >$@
$(patsubst src/%.c,$(BUILD)/%.o,$(shell grep -rl --include='*.c' MOONCLAVE_VERSION src)): $(BUILD)/VERSION
FORCE:

# src/script/library.c reads it, and describes the format.
$(BUILD)/embedded.s: $(EMBEDDED) Makefile $(BUILD)/COMMIT
	@mkdir -p $(@D)
	@{ echo '.section .rodata'; printf '.globl library_commit\nlibrary_commit: .asciz "%s"\n' '$(COMMIT)'; \
	echo '.globl library_files'; echo 'library_files:'; \
	for file in $(filter %.lua %.txt %.md %.html %.css %.js %.svg,$^); do \
	    printf '.asciz "%s"\n.long 2f - 1f\n1: .incbin "%s"\n2:\n' "$${file#lua/}" "$$file"; \
	done; \
	echo '.byte 0'; echo '.section .note.GNU-stack,"",%progbits'; } >$@

$(BUILD)/embedded.o: $(BUILD)/embedded.s
	$(CC) -c -o $@ $<

# The modules find Lua in the interpreter that loads them: they are never linked with liblua.
$(BUILD)/lua/moonclave/%.so: $(BUILD)/bindings/%.o $(ARCHIVE)
	@mkdir -p $(@D)
	$(CC) $(LDFLAGS) -shared -Wl,-z,nodelete -o $@ $(filter %.o,$^) $(ARCHIVE) $(LIBS)

$(BUILD)/spec/native/%.so: $(BUILD)/native/%.o $(ARCHIVE)
	@mkdir -p $(@D)
	$(CC) $(LDFLAGS) -shared -Wl,-z,nodelete -o $@ $(filter %.o,$^) $(ARCHIVE) $(LIBS)

$(BUILD)/spec/moonclave/simcore.so: $(BUILD)/bindings/simcore.o $(SIM_OBJ) $(ARCHIVE)
	@mkdir -p $(@D)
	$(CC) $(LDFLAGS) -shared -Wl,-z,nodelete -o $@ $(filter %.o,$^) $(ARCHIVE) $(LIBS)

# The node's threads, for their spec: all of the node that a module may know.
$(BUILD)/spec/native/threads.so: $(addprefix $(BUILD)/node/,memory_limit.o disk/log_thread.o disk/snapshot_thread.o disk/retention.o)

# The fuzz targets, around a whole node (spec/fuzz/README.md).
FUZZ_WRAPS := uv_run uv_tcp_connect uv_getaddrinfo hash_header raft_chunk_checksum
$(BUILD)/spec/fuzz: spec/fuzz/fuzz.c $(filter-out %/main.o,$(PROGRAM_OBJ)) $(BUILD)/embedded.o
	@mkdir -p $(@D)
	$(CC) $(CFLAGS) $(LDFLAGS) $(FUZZ_WRAPS:%=-Wl,--wrap=%) -o $@ $^ $(FUZZER) $(LUA_LIBS) $(LIBS) $(CURL_LIBS) -ldl

# The load generator has sockets on libuv.
$(BUILD)/lua/moonclave/load.so: $(patsubst src/%.c,$(BUILD)/%.o,$(wildcard src/net/*.c))

$(ARCHIVE): $(CORE_OBJ) $(SHARED_OBJ)
	@rm -f $@
	ar rcs $@ $^

$(BUILD)/%.o: $(SOURCE)/%.c
	@mkdir -p $(@D)
	$(CC) $(CFLAGS) -MMD -MP -c -o $@ $<

$(BUILD)/native/%.o: spec/native/%.c
	@mkdir -p $(@D)
	$(CC) $(CFLAGS) -Ispec -MMD -MP -c -o $@ $<

-include $(PROGRAM_OBJ:.o=.d) $(BUILD)/static/http_client.d $(SIM_OBJ:.o=.d) $(NATIVES:$(BUILD)/spec/%.so=$(BUILD)/%.d)

clean:
	rm -rf $(BUILD)

# ---- for people ----
release:
	./scripts/release

test:
	./scripts/test

# Every spec under AddressSanitizer and UndefinedBehaviorSanitizer.
asan:
	BUILD=$(BUILD)-asan SANITIZE=1 ./scripts/test

# Every guard of src/raft and src/host switched off in turn: something must notice (scripts/mutants/README.md).
# MUTANTS_OPTIONS='--named', '--only raft/election', '--survivors' ...
mutants:
	lua5.4 scripts/mutants/run.lua --build $(BUILD) $(MUTANTS_OPTIONS)

# BENCH='...': arguments for the script (scripts/bench/README.md).
BENCH_LUA = LUA_PATH='lua/?.lua;lua/?/init.lua;spec/?.lua;;' LUA_CPATH='$(BUILD)/lua/?.so;$(BUILD)/spec/?.so;;' \
            MOONCLAVE_BUILD=$(BUILD) lua5.4
bench: all $(BUILD)/spec/native/bench.so $(BUILD)/spec/native/crash.so
	@./scripts/deps --bench
	@$(BENCH_LUA) scripts/bench/targets.lua $(BENCH)

bench-live: all $(BUILD)/spec/native/bench.so
	@./scripts/deps --bench
	@ulimit -n 4096; $(BENCH_LUA) scripts/bench/live.lua $(BENCH)

bench-redis bench-jobs: all $(BUILD)/spec/native/bench.so
	@./scripts/deps --bench
	@$(BENCH_LUA) scripts/bench/$(@:bench-%=%).lua $(BENCH)

bench-scale: all $(BUILD)/spec/native/bench.so
	@$(BENCH_LUA) scripts/bench/scale.lua $(BENCH)

bench-client bench-failover bench-level bench-snapshots: all
	$(BENCH_LUA) scripts/$@.lua $(BENCH)

# COMPARE='REQUESTS FIRST_SEED' (scripts/redis/README.md)
compare-redis: all
	@./scripts/deps --test
	$(BENCH_LUA) scripts/redis/run.lua $(COMPARE)

# Each target of spec/fuzz for a given time: make fuzz MINUTES=60
fuzz:
	./scripts/deps --fuzz
	$(MAKE) BUILD=$(BUILD)/fuzz CC=clang SANITIZE=1 OPTIMIZE='-O1 -fsanitize=fuzzer-no-link' $(BUILD)/fuzz/spec/fuzz \
	    FUZZER="-u LLVMFuzzerRunDriver $$(clang -print-file-name=libclang_rt.fuzzer_no_main-$$(uname -m).a) -lstdc++"
	BUILD=$(BUILD)/fuzz ./scripts/fuzz $(MINUTES)

# Random scripts on two releases of Lua (scripts/differ/README.md).
PROGRAMS ?= 1000000
.PHONY: differ
differ: $(BUILD)/lua/moonclave/fsm.so $(BUILD)/spec/native/machine.so
	BUILD=$(BUILD) ./scripts/differ/run sandbox $(PROGRAMS)

# Simulated clusters for a given time: make soak MINUTES=60
MINUTES ?= 10
soak: natives
	BUILD=$(BUILD) ./scripts/soak $(MINUTES)

.PHONY: reference
reference:
	cd lua && lua5.4 -e 'io.write(dofile("moonclave/cli/docs/reference.lua").page "moonclave/meta")' >moonclave/guide/reference.md

lint:
	luacheck --quiet lua spec examples
	cppcheck --quiet --std=c11 --enable=warning,portability --inline-suppr -Isrc -Ispec \
	    --suppress=missingIncludeSystem --error-exitcode=1 src spec/native

# scripts/packaging/install knows what goes where; a folder that is set to nothing gets nothing.
PUT = BUILD='$(BUILD)' DESTDIR='$(DESTDIR)' BINDIR='$(BINDIR)' LUADIR='$(LUADIR)' \
      LIBDIR='$(LIBDIR)' EXAMPLES='$(EXAMPLES)' DOCDIR='$(DOCDIR)' MANDIR='$(MANDIR)' BASHDIR='$(BASHDIR)' \
      ZSHDIR='$(ZSHDIR)' UNITDIR='$(UNITDIR)' LIST='$(LIST)' MODULES='$(notdir $(MODULES))' ./scripts/packaging/install

install: program
	@$(PUT) put

uninstall:
	@$(PUT) remove

help:
	@echo 'make            the program ($(BUILD)/moonclave) and the Lua modules'
	@echo 'make natives    the Lua modules that only specs need (spec/native)'
	@echo 'make test       builds and runs every spec (scripts/test)'
	@echo 'make asan       the same under AddressSanitizer and UndefinedBehaviorSanitizer'
	@echo 'make mutants    switches every guard of src/raft and src/host off in turn: some seed or spec must notice'
	@echo 'make bench      speed, memory, restarts and failover, beside etcd and Redis; BENCH=--help'
	@echo 'make bench-live   live queries beside watches of etcd and subscriptions of Redis'
	@echo 'make bench-redis  examples/redis beside one Redis: SET, GET, pipelines and BullMQ'
	@echo 'make bench-jobs   100,000 BullMQ jobs while leaders are killed, beside Redis with Sentinel: what is lost'
	@echo 'make bench-scale  cost and memory as items, values, nodes and connections grow'
	@echo 'make bench-failover, bench-snapshots, bench-level  writes during failover; snapshot cost; long-run resource use'
	@echo 'make bench-client  the cost of the client library, compared with the load generator'
	@echo 'make fuzz       libFuzzer on HTTP, RPC, frames and hellos for MINUTES=$(MINUTES) (spec/fuzz/README.md)'
	@echo 'make compare-redis  the same requests to examples/redis and a real Redis; writes its COMMANDS.md'
	@echo 'make differ     random scripts in the sandbox, on two releases of Lua: no outcome may differ'
	@echo 'make soak       simulated clusters for MINUTES=$(MINUTES), on the disk model and on the real store'
	@echo 'make reference  the reference of the guide, after a change in lua/moonclave/meta'
	@echo 'make lint       luacheck and cppcheck'
	@echo 'make static     one program that needs no packages: $(BUILD)/static/moonclave'
	@echo 'make release    archives, rockspec and that program in build/release, each tested (scripts/release)'
	@echo 'make install    PREFIX=$(PREFIX) DESTDIR=$(DESTDIR); make uninstall removes the installed files'
	@echo 'make clean      removes $(BUILD)'
	@echo 'Settings: BUILD=dir CC=clang OPTIMIZE=-O3 SANITIZE=1 MUTANTS=1'
