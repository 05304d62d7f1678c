# Tells chaosrun which places of a program are reached, and about how often. Link it into a program that is
# compiled with -fsanitize-coverage=trace-pc (gcc and clang); docs/EXPLORING.md says more.
#
# It is assembly so that no compiler instruments it. Outside of chaosrun's exact engine it only counts.
        .intel_syntax noprefix
        .text
        .globl  __sanitizer_cov_trace_pc
        .hidden __sanitizer_cov_trace_pc
        .type   __sanitizer_cov_trace_pc, @function
__sanitizer_cov_trace_pc:
        # A place is known by its distance from the counters, which is the same wherever they are loaded.
        lea     rdx, [rip + counters]
        mov     rsi, [rsp]
        sub     rsi, rdx
        imul    esi, esi, 0x61c88647
        shr     esi, 16
        movzx   edi, byte ptr [rdx + rsi]
        test    dil, dil
        js      1f
        # Counts go up to 128, and powers of two are told.
        lea     eax, [rdi + 1]
        mov     [rdx + rsi], al
        test    eax, edi
        jnz     1f
        shl     eax, 24
        or      esi, eax
        # Elsewhere the port would fault.
        mov     r8, rbx
        mov     eax, 0x40000000
        cpuid
        xchg    r8, rbx
        cmp     r8d, 0x6f616863         # "chao"
        jne     1f
        cmp     ecx, 0x6e757273         # "srun"
        jne     1f
        mov     eax, esi
        mov     dx, 0x154
        out     dx, eax
1:      ret
        .size   __sanitizer_cov_trace_pc, . - __sanitizer_cov_trace_pc

        .lcomm  counters, 65536
        .section .note.GNU-stack, "", @progbits
