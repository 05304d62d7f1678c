#!/bin/bash
# Prepares the source of `tiny-kvm` for build.sh, whose arguments it takes, and goes on with that.
#
# KVM cannot trap RDTSC, but RDMSR of the same counter exits to chaosrun, which answers with virtual time.
# So the kernel uses RDMSR, makes RDTSC fault in programs, and emulates it for them.
set -euo pipefail
source_archive=$(realpath -- "$1")
mkdir -p -- "$2"
work=$(realpath -- "$2")
tree=$work/linux
rm -rf -- "$tree"
mkdir -- "$tree"
tar -C "$tree" --strip-components=1 -xf "$source_archive"

# Changes a file of the source. An expression that changes nothing means that the source is another one.
change() {
    local expression=$1 file=$tree/$2
    sed --in-place=.before "$expression" "$file"
    if cmp -s -- "$file" "$file.before"; then
        echo "nothing to change in $2: $expression" >&2
        exit 1
    fi
    rm -- "$file.before"
}
change '/asm volatile(ALTERNATIVE_2("rdtsc",/,/"ecx");/ c\	asm volatile("rdtsc" : EAX_EDX_RET(val, low, high));' \
    arch/x86/include/asm/msr.h
change '/asm volatile("rdtsc"/ { s/rdtsc/rdmsr/; s/);$/ : "c" (MSR_IA32_TSC));/ }' arch/x86/include/asm/msr.h
# The vDSO can execute neither instruction, so it falls back to the system call.
change 's/= VDSO_CLOCKMODE_TSC,/= VDSO_CLOCKMODE_NONE,/' arch/x86/kernel/tsc.c
# CR4.TSD stays set, whatever a program asks of prctl(PR_SET_TSC).
change 's/\(cr4_clear_bits(.*\)|X86_CR4_TSD\(.*;\)/\1\2 cr4_set_bits(X86_CR4_TSD);/' arch/x86/kernel/cpu/common.c
change 's/cr4_[a-z_]*(X86_CR4_TSD);/{}/' arch/x86/kernel/process.c
cat >"$tree/arch/x86/kernel/emulate_rdtsc.h" <<'SOURCE'
static bool emulate_rdtsc(struct pt_regs *regs)
{
	u8 __user *code = (u8 __user *)regs->ip;
	u16 opcode;
	u8 last;
	u64 now;

	if (test_thread_flag(TIF_NOTSC) || get_user(opcode, (u16 __user *)code))
		return false;
	if (opcode == 0x310f) {
		regs->ip += 2;
	} else if (opcode == 0x010f && !get_user(last, code + 2) && last == 0xf9) {
		/* RDTSCP also returns the number of the processor. */
		regs->cx = 0;
		regs->ip += 3;
	} else {
		return false;
	}
	now = rdtsc();
	regs->ax = (u32)now;
	regs->dx = now >> 32;
	return true;
}
SOURCE
change '/^DEFINE_IDTENTRY_ERRORCODE(exc_general_protection)/ i\#include "emulate_rdtsc.h"' arch/x86/kernel/traps.c
change 's/if (fixup_iopl_exception(regs))/if (emulate_rdtsc(regs) || fixup_iopl_exception(regs))/' \
    arch/x86/kernel/traps.c
: >"$tree/.unpacked"
exec bash "$(dirname -- "$0")/build.sh" "$@"
